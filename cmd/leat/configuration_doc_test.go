package main

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/golden"
	"github.com/leatlog/leat/internal/wire/properties"
)

const (
	configurationPage = "../../docs/reference/configuration.md"
	commandsPage      = "../../docs/reference/commands.md"
	updateCommand     = "go test ./cmd/leat -run Doc -update"
)

var updateDocs = flag.Bool("update", false, "rewrite the generated parts of configuration.md and commands.md in docs/reference")

// TestDocumentListsEverySetting checks the manual's table of settings against properties.Settings
// and the help of serve.
func TestDocumentListsEverySetting(t *testing.T) {
	flags := serveFlags()
	golden.Section(t, configurationPage, updateCommand, *updateDocs, func(string) string {
		var table strings.Builder
		table.WriteString("| Flag | Go | Kafka | Meaning |\n|---|---|---|---|\n")
		for _, s := range properties.Settings {
			property := s.Name
			if property != "" {
				property = "`" + property + "`"
			}
			fmt.Fprintf(&table, "| `--%s` | `%s` | %s | %s |\n", s.Flag, s.Field, property, meaning(flags.Lookup(s.Flag)))
		}
		return table.String()
	})
}

// TestDocumentsOmitNoServeFlag is parallel, so that it runs after the tests that rewrite the pages.
func TestDocumentsOmitNoServeFlag(t *testing.T) {
	t.Parallel()
	settings, err := os.ReadFile(configurationPage)
	require.NoError(t, err)
	commands, err := os.ReadFile(commandsPage)
	require.NoError(t, err)
	// Other commands have flags with the same names.
	_, serve, _ := strings.Cut(string(commands), "\n## leat serve\n")
	serve, _, _ = strings.Cut(serve, "\n## ")
	serveFlags().VisitAll(func(f *pflag.Flag) {
		row := regexp.MustCompile("\n\\| `--" + f.Name + "[ `]")
		assert.True(t, row.Match(settings) || row.MatchString(serve), "--%s is in neither page", f.Name)
	})
}

// meaning returns a flag's help and its default for a table cell, without the Kafka property that
// addKafkaNames has added.
func meaning(f *pflag.Flag) string {
	_, help := pflag.UnquoteUsage(f)
	for _, s := range properties.Settings {
		if s.Flag == f.Name && s.Name != "" {
			help = strings.NewReplacer(" ("+s.Name+")", "", "("+s.Name+", ", "(").Replace(help)
		}
	}
	switch value := strings.Trim(f.DefValue, "[]"); value {
	case "", "0", "0s", "false":
	default:
		if !strings.Contains(help, "(default") {
			help += " (default " + value + ")"
		}
	}
	return markdown(help)
}

var (
	// GitHub and MkDocs both accept a backslash before only some characters, so the others become entities.
	markdownEscapes = strings.NewReplacer(`\`, `\\`, "|", `\|`, "_", `\_`, "*", `\*`, "`", "\\`", "[", `\[`,
		"<", "&lt;", "&", "&amp;", "$", "&#36;", "~", "&#126;")
	flagName = regexp.MustCompile(`--[a-z]+(-[a-z]+)*(=false)?`)
)

// markdown returns Markdown that shows text literally, with the names of flags as code.
func markdown(text string) string {
	return flagName.ReplaceAllString(markdownEscapes.Replace(text), "`$0`")
}

func TestMarkdownKeepsText(t *testing.T) {
	t.Parallel()
	require.Equal(t, `a\|b &lt;i> \*\_ \\n \[x](y) &amp;lt; &#36;A`, markdown(`a|b <i> *_ \n [x](y) &lt; $A`))
	require.Equal(t, "\\`a\\` (default `--raft-listen`)", markdown("`a` (default --raft-listen)"))
}
