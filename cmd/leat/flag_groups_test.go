package main

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

func serveFlags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(serveConfig).addFlags(flags)
	return flags
}

func TestServeFlagsHaveOneGroup(t *testing.T) {
	t.Parallel()
	var defined, grouped []string
	serveFlags().VisitAll(func(f *pflag.Flag) { defined = append(defined, f.Name) })
	for _, g := range serveFlagGroups {
		grouped = append(grouped, g.names...)
	}
	require.ElementsMatch(t, defined, grouped, "serveFlagGroups must name every flag of serve once")
}

func TestHelpGroupsServeFlags(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"serve", "cluster join"} {
		help := mustLeat(t, "", strings.Fields(command+" --help")...)
		for _, g := range serveFlagGroups {
			require.Contains(t, help, "\n\n"+g.title+":\n      --"+g.names[0]+" ", command)
		}
		require.Regexp(t, `\nOther flags:\n  -h, --help .*\n\nGlobal Flags:\n`, help, command)
	}
}
