package main

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/test/golden"
	"github.com/leatlog/leat/internal/wire/properties"
)

var updateDocs = flag.Bool("update", false, "rewrite the table of docs/reference/configuration.md")

// TestDocumentListsEverySetting checks the manual's table of settings against properties.Settings
// and the help of serve.
func TestDocumentListsEverySetting(t *testing.T) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(serveConfig).addFlags(flags)
	const command = "go test ./cmd/leat -run TestDocument -update"
	golden.Section(t, "../../docs/reference/configuration.md", command, *updateDocs, func(string) string {
		var table strings.Builder
		table.WriteString("| Flag | Go | Kafka | Meaning |\n|---|---|---|---|\n")
		for _, s := range properties.Settings {
			property := s.Name
			if property != "" {
				property = "`" + property + "`"
			}
			fmt.Fprintf(&table, "| `--%s` | `%s` | %s | %s |\n", s.Flag, s.Field, property, meaning(flags.Lookup(s.Flag), s.Name))
		}
		return table.String()
	})
}

// meaning returns a flag's help and its default for a table cell, without the Kafka property that
// addKafkaNames has added.
func meaning(f *pflag.Flag, property string) string {
	_, help := pflag.UnquoteUsage(f)
	if property != "" {
		help = strings.NewReplacer(" ("+property+")", "", "("+property+", ", "(").Replace(help)
	}
	switch f.DefValue {
	case "", "0", "0s", "false", "[]":
	default:
		help += " (default " + f.DefValue + ")"
	}
	return strings.NewReplacer("|", `\|`, "_", `\_`, "*", `\*`, "<", `\<`).Replace(help)
}
