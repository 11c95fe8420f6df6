package tablerecipes

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// Every Go block of the two pages occurs in recipes_test.go, except for a program's imports and main.
func TestRecipesMatchDocs(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	words := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	tested := words(read("recipes_test.go"))
	block := regexp.MustCompile("(?s)```go\n(.*?)```")
	program := regexp.MustCompile(`(?s)^package main\n.*?\n\)\n(.*)\nfunc main\(\)`)
	for _, page := range []string{"tables.md", "transactions.md"} {
		blocks := block.FindAllStringSubmatch(read("../../../docs/how-to/"+page), -1)
		require.NotEmpty(t, blocks)
		for _, b := range blocks {
			code := b[1]
			if m := program.FindStringSubmatch(code); m != nil {
				code = m[1]
			}
			require.Contains(t, code, "err", "%s: a recipe belongs in functions other than main", page)
			require.True(t, strings.Contains(tested, words(code)), "%s has code that recipes_test.go lacks:\n%s", page, code)
		}
	}
}
