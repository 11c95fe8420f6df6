package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin/accessadmin"
	"github.com/leatlog/leat/internal/auth/access"
)

func (a *app) aclCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "acl",
		Aliases: []string{"acls"},
		Short:   "Say what users may do, and ask why",
		Long: "A rule lets a user do something to a resource, or keeps him from it. Who has no rule may\n" +
			"do nothing, but for super users, who may do everything. Rules are Kafka's ACLs.\n\n" +
			"Resources: topic:orders, topic:orders-* for all that begin so, topic:* for all;\n" +
			"group:billing in the same way; cluster.\n" +
			"Operations: read, write, create, delete, alter, describe, describe-configs,\n" +
			"alter-configs, cluster-action, idempotent-write, all. Users: a name, or * for everybody.",
	}
	cmd.AddCommand(a.aclListCommand(), a.aclAddCommand("allow", false), a.aclAddCommand("deny", true), a.aclDeleteCommand(), a.aclExplainCommand())
	return cmd
}

// asksACLs is asks for a command about ACLs. It warns after a success if the brokers do not enforce them.
func (a *app) asksACLs(run func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.asks(func(ctx context.Context, c *kgo.Client, args []string) error {
		if err := run(ctx, c, args); err != nil {
			return err
		}
		if warning := accessadmin.EnforcementWarning(ctx, c); warning != "" {
			fmt.Fprintf(a.stderr, "warning: %s\n", printable(warning))
		}
		return nil
	})
}

// listedRule is how acl list tells of a rule.
type listedRule struct {
	Resource  string `json:"resource"`
	User      string `json:"user"`
	Host      string `json:"host"`
	Operation string `json:"operation"`
	Allow     bool   `json:"allow"`
}

func listed(r *access.Rule) listedRule {
	return listedRule{r.Resource.String(), r.User, r.Host, access.OperationText(r.Operation), !r.Deny}
}
