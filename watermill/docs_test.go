package leatwatermill_test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDocs checks that every Go snippet in docs/reference/adapters.md appears line by line in the examples.
// The snippets are tagged golang, because the root module's test compiles those tagged go and does
// not have these modules.
func TestDocs(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		var lines strings.Builder
		for line := range strings.Lines(string(text)) {
			lines.WriteString(strings.TrimSpace(line) + "\n")
		}
		return lines.String()
	}
	examples := read("example/main.go") + read("../leatotel/example/main.go")
	blocks := strings.Split(read("../docs/reference/adapters.md"), "```golang\n")[1:]
	require.NotEmpty(t, blocks)
	for _, b := range blocks {
		code, _, _ := strings.Cut(b, "```")
		require.Contains(t, examples, "\n"+code)
	}
}
