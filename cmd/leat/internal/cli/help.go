package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// FlagGroup is a heading in a command's help, with the names of its flags.
type FlagGroup struct {
	Title string
	Names []string
}

// Of returns the flags of all that belong to g, in the order of g.
func (g FlagGroup) Of(all *pflag.FlagSet) *pflag.FlagSet {
	flags := pflag.NewFlagSet(g.Title, pflag.ContinueOnError)
	flags.SortFlags = false
	for _, name := range g.Names {
		if f := all.Lookup(name); f != nil {
			flags.AddFlag(f)
		}
	}
	return flags
}

// GroupFlags makes the help of cmd list its flags under the headings of groups. The flags without a
// group, such as --help, follow them.
func GroupFlags(cmd *cobra.Command, groups []FlagGroup) {
	cmd.SetUsageFunc(func(cmd *cobra.Command) error {
		other := FlagGroup{Title: "Other flags"}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !slices.ContainsFunc(groups, func(g FlagGroup) bool { return slices.Contains(g.Names, f.Name) }) {
				other.Names = append(other.Names, f.Name)
			}
		})
		var usage strings.Builder
		fmt.Fprintf(&usage, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
		for _, g := range slices.Concat(groups, []FlagGroup{other}) {
			fmt.Fprintf(&usage, "\n%s:\n%s", g.Title, g.Of(cmd.LocalFlags()).FlagUsages())
		}
		_, err := fmt.Fprintf(cmd.OutOrStderr(), "%s\nGlobal Flags:\n%s", usage.String(), cmd.InheritedFlags().FlagUsages())
		return err
	})
}

// HideInherited hides inherited flags, except those in keep, from cmd's help.
func HideInherited(cmd *cobra.Command, keep ...string) {
	help := cmd.HelpFunc()
	cmd.SetHelpFunc(func(c *cobra.Command, args []string) {
		c.InheritedFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
		for _, name := range keep {
			if f := c.InheritedFlags().Lookup(name); f != nil {
				f.Hidden = false
			}
		}
		help(c, args)
	})
}
