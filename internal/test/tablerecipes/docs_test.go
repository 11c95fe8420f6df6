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

// Every Go block of the first two pages occurs in recipes_test.go, and so does the transaction of the third.
func TestRecipesMatchDocs(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	words := func(s string) string { return strings.Join(strings.Fields(s), " ") }
	tested := words(read("recipes_test.go"))
	block := regexp.MustCompile("(?s)```go\n(.*?)```")
	for _, page := range []string{"tables.md", "transactions.md", "streams.md"} {
		blocks := block.FindAllStringSubmatch(read("../../../docs/how-to/"+page), -1)
		require.NotEmpty(t, blocks)
		for _, b := range blocks {
			if page == "streams.md" && !strings.Contains(b[1], "AppendTx") {
				continue
			}
			require.True(t, strings.Contains(tested, words(b[1])), "%s has code that recipes_test.go lacks:\n%s", page, b[1])
		}
	}
}
