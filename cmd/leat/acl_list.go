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

func (a *app) aclListCommand() *cobra.Command {
	var user, on string
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List ACLs",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVar(&user, "for", "", "list only the ACLs of this `user`")
	cmd.Flags().StringVar(&on, "on", "", "list only the ACLs that apply to this `resource`, such as topic:orders")
	cmd.RunE = a.withACLClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		filter := accessadmin.AnyRule()
		if user != "" {
			filter.Principal = kmsg.StringPtr(access.Principal(user))
		}
		if on != "" {
			r, err := access.ParseResource(on)
			if err != nil {
				return usagef("--on: %w", err)
			}
			filter.ResourceType, filter.ResourceName, filter.ResourcePatternType = r.Type, &r.Name, r.Pattern
			if r.Pattern == kmsg.ACLResourcePatternTypeLiteral && r.Name != access.AnyName {
				filter.ResourcePatternType = kmsg.ACLResourcePatternTypeMatch
			}
		}
		rules, err := accessadmin.Rules(ctx, c, filter)
		if err != nil {
			return err
		}
		out := listedRules(rules)
		return a.print(out, func(w io.Writer) {
			row(w, "RESOURCE", "USER", "HOST", "PERMISSION", "OPERATION")
			for _, r := range out {
				permission := "allow"
				if !r.Allow {
					permission = "deny"
				}
				row(w, r.Resource, r.User, r.Host, permission, r.Operation)
			}
		})
	})
	return cmd
}
