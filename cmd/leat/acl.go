package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/admin/accessadmin"
)

func (a *app) aclCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "acl",
		Aliases: []string{"acls"},
		Short:   "Manage ACLs and explain authorization decisions",
		Long: "An ACL allows or denies a user an operation on a resource. Without a matching ACL, access is\n" +
			"denied. Superusers bypass ACLs.\n\n" +
			"Resources: topic:orders, topic:orders-* for a prefix, topic:* for all topics;\n" +
			"group:billing, with the same patterns; cluster.\n" +
			"Operations: read, write, create, delete, alter, describe, describe-configs,\n" +
			"alter-configs, cluster-action, idempotent-write, all. Users: a name, or * for all users.",
	}
	cmd.AddCommand(a.aclListCommand(), a.aclAddCommand("allow", false), a.aclAddCommand("deny", true), a.aclDeleteCommand(), a.aclExplainCommand())
	return cmd
}

// withACLClient is withClient for ACL commands. After a success it warns if the brokers do not
// enforce ACLs.
func (a *app) withACLClient(run func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.withClient(func(ctx context.Context, c *kgo.Client, args []string) error {
		if err := run(ctx, c, args); err != nil {
			return err
		}
		if warning := accessadmin.EnforcementWarning(ctx, c); warning != "" {
			fmt.Fprintf(a.stderr, "warning: %s\n", printable(warning))
		}
		return nil
	})
}

// listedRule is an ACL in the JSON output of acl list.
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

func listedRules(rules []access.Rule) []listedRule {
	out := make([]listedRule, len(rules))
	for i := range rules {
		out[i] = listed(&rules[i])
	}
	return out
}
