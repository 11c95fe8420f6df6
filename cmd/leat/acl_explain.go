package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/admin/accessadmin"
)

// explained is the JSON output of acl explain.
type explained struct {
	Allowed bool        `json:"allowed"`
	Rule    *listedRule `json:"rule"` // null if no ACL matches
}

func (a *app) aclExplainCommand() *cobra.Command {
	var host string
	cmd := &cobra.Command{
		Use:   "explain USER OPERATION RESOURCE",
		Short: "Show whether an operation is allowed, and which ACL decides",
		Long: "Explain evaluates the ACLs stored on the brokers. It does not account for superusers, who are\n" +
			"set in the broker configuration and bypass ACLs.",
		Example: "  leat acl explain alice write topic:orders",
		Args:    cobra.ExactArgs(3),
	}
	cmd.Flags().StringVar(&host, "from", "", "client `address` to evaluate; without it, host-specific ACLs are ignored")
	var rules []access.Rule
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		rules, err = parseRules(args, "", false)
		switch {
		case err != nil:
			return err
		case len(rules) > 1:
			return usagef("specify exactly one operation")
		case rules[0].Pattern != kmsg.ACLResourcePatternTypeLiteral || rules[0].Name == access.AnyName:
			return usagef("specify one resource, without *")
		case rules[0].Operation == kmsg.ACLOperationAll || rules[0].User == access.AnyUser:
			return usagef("specify one user and one operation")
		}
		return nil
	}
	cmd.RunE = a.withACLClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		want := &rules[0]
		stored, err := accessadmin.Rules(ctx, c, accessadmin.RulesFor(want.Type, want.Name))
		if err != nil {
			return err
		}
		d := access.NewRules(stored).Decide(want.User, host, access.Action{Operation: want.Operation, Type: want.Type, Name: want.Name})
		result := explained{Allowed: d.Allowed}
		if d.Rule != nil {
			result.Rule = new(listed(d.Rule))
		}
		return a.print(result, func(w io.Writer) {
			word := "no"
			if d.Allowed {
				word = "yes"
			}
			row(w, word+": "+accessadmin.Explain(d))
		})
	})
	return cmd
}
