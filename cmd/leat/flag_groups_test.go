package main

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
)

func TestServeFlagsHaveOneGroup(t *testing.T) {
	t.Parallel()
	var defined, grouped []string
	serveFlags().VisitAll(func(f *pflag.Flag) { defined = append(defined, f.Name) })
	for _, g := range serve.FlagGroups {
		grouped = append(grouped, g.Names...)
	}
	require.ElementsMatch(t, defined, grouped, "serveFlagGroups must name every flag of serve once")
}

func TestHelpGroupsServeFlags(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"serve", "cluster join"} {
		help := mustLeat(t, "", strings.Fields(command+" --help")...)
		for _, g := range serve.FlagGroups {
			require.Regexp(t, "\n\n"+g.Title+":\n      --"+g.Names[0]+"[ []", help, command)
		}
		require.Regexp(t, `\nOther flags:\n  -h, --help\b.*\n\nGlobal Flags:\n`, help, command)
	}
}

func serveFlags() *pflag.FlagSet { return new(serve.Config).FlagSet() }
