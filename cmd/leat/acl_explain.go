package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin/accessadmin"
	"github.com/leatlog/leat/internal/auth/access"
)

// explained is how acl explain answers.
type explained struct {
	Allowed bool        `json:"allowed"`
	Rule    *listedRule `json:"rule"` // null if none is about it
}

func (a *app) aclExplainCommand() *cobra.Command {
	var host string
	cmd := &cobra.Command{
		Use:   "explain USER OPERATION RESOURCE",
		Short: "Tell whether a user may do something, and which rule decides",
		Long: "Explain tells by the rules that the brokers store. Super users are set where the brokers\n" +
			"are configured, and may do everything.",
		Example: "  leat acl explain alice write topic:orders",
		Args:    cobra.ExactArgs(3),
	}
	cmd.Flags().StringVar(&host, "from", "", "as if from this `address`; without it rules for single addresses do not count")
	var rules []access.Rule
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		rules, err = parseRules(args, "", false)
		switch {
		case err != nil:
			return err
		case len(rules) > 1:
			return usagef("explain tells of one operation")
		case rules[0].Pattern != kmsg.ACLResourcePatternTypeLiteral || rules[0].Name == access.Everybody:
			return usagef("name one resource, without *")
		case rules[0].Operation == kmsg.ACLOperationAll || rules[0].User == access.Everybody:
			return usagef("name one user and one operation")
		}
		return nil
	}
	cmd.RunE = a.asksACLs(func(ctx context.Context, c *kgo.Client, _ []string) error {
		want := &rules[0]
		stored, err := accessadmin.Rules(ctx, c, accessadmin.RulesFor(want.Type, want.Name))
		if err != nil {
			return err
		}
		d := access.NewRules(stored).Decide(want.User, host, access.Action{Operation: want.Operation, Type: want.Type, Name: want.Name})
		answer := explained{Allowed: d.Allowed}
		if d.Rule != nil {
			l := listed(d.Rule)
			answer.Rule = &l
		}
		return a.print(answer, func(w io.Writer) {
			word := "no"
			if d.Allowed {
				word = "yes"
			}
			row(w, word+": "+accessadmin.Why(d))
		})
	})
	return cmd
}
