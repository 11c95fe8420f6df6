package main

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

// completionTimeout bounds the broker requests of a shell completion.
const completionTimeout = 2 * time.Second

// completeTopics completes arguments with the names of topics.
func (a *app) completeTopics(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return a.completeNames(cmd, args, begun, func(ctx context.Context, adm *kadm.Client) ([]string, error) {
		details, err := adm.ListTopics(ctx)
		return details.Names(), err
	})
}

// completeTopic completes one argument with the name of a topic.
func (a *app) completeTopic(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeTopics(cmd, args, begun)
}

// completeGroups completes arguments with the names of groups.
func (a *app) completeGroups(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return a.completeNames(cmd, args, begun, func(ctx context.Context, adm *kadm.Client) ([]string, error) {
		groups, err := adm.ListGroups(ctx) // an incomplete list is still useful here
		return groups.Groups(), err
	})
}

// completeQueues completes arguments with the names of queues.
func (a *app) completeQueues(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	return a.completeNames(cmd, args, begun, func(ctx context.Context, adm *kadm.Client) ([]string, error) {
		groups, err := adm.ListGroups(ctx)
		maps.DeleteFunc(groups, func(_ string, g kadm.ListedGroup) bool { return g.ProtocolType != adminclient.ShareGroup })
		return groups.Groups(), err
	})
}

// completeNames returns the listed names that match the prefix and are not already arguments. It
// returns no names if the brokers are unreachable.
func (a *app) completeNames(cmd *cobra.Command, given []string, begun string, list func(context.Context, *kadm.Client) ([]string, error)) ([]cobra.Completion, cobra.ShellCompDirective) {
	ctx := cmd.Context()
	if ctx == nil {
		ctx = context.Background()
	}
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	c, err := a.connect(ctx)
	if err != nil {
		cobra.CompErrorln(errorText(err))
		return nil, cobra.ShellCompDirectiveError
	}
	defer c.Close()
	names, err := list(ctx, kadm.NewClient(c))
	if err != nil {
		cobra.CompErrorln(errorText(err))
		return nil, cobra.ShellCompDirectiveError
	}
	names = slices.DeleteFunc(names, func(name string) bool {
		return !strings.HasPrefix(name, begun) || slices.Contains(given, name) || !cli.IsSafe(name) // shells print them raw
	})
	slices.Sort(names)
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completionAnnotation marks a flag whose value the shell can complete. It lists the words, or is empty for topic names.
const completionAnnotation = "leat_completion"

// completeWords makes the shell complete a flag with fixed words.
func completeWords(cmd *cobra.Command, flag string, words ...string) {
	f := cmd.Flag(flag)
	if f.Annotations == nil {
		f.Annotations = make(map[string][]string)
	}
	f.Annotations[completionAnnotation] = words
}

// completeTopicFlag makes the shell complete --topic with the names of topics.
func completeTopicFlag(cmd *cobra.Command) { completeWords(cmd, "topic") }

// registerFlagCompletions passes the completions of a command tree to cobra. Call it only for a completion request: cobra
// keeps them in a global map, and with them the tree of every command that a test has run.
func (a *app) registerFlagCompletions(cmd *cobra.Command) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		words, ok := f.Annotations[completionAnnotation]
		if !ok {
			return
		}
		complete := cobra.FixedCompletions(words, cobra.ShellCompDirectiveNoFileComp)
		if len(words) == 0 {
			complete = a.completeTopics
		}
		if err := cmd.RegisterFlagCompletionFunc(f.Name, complete); err != nil {
			panic(err) // each flag is visited once
		}
	})
	for _, c := range cmd.Commands() {
		a.registerFlagCompletions(c)
	}
}
