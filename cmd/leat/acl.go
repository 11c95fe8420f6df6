package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
)

func (a *app) aclCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "acl",
		Aliases: []string{"acls"},
		Short:   "Manage ACLs and explain authorization decisions",
		Long: "An ACL allows or denies a user an operation on a resource. Without a matching ACL, access is\n" +
			"denied. Superusers bypass ACLs.\n\n" +
			"Resources: topic:orders, topic:orders-* for a prefix, topic:* for all topics;\n" +
			"group:billing, with the same patterns; cluster.\n\n" +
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
			fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Printable(warning))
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
				return cli.Usagef("--on: %w", err)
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
		return a.Print(out, func(w io.Writer) {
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

// parseRules parses USER OPERATION[,OPERATION] RESOURCE...
func parseRules(args []string, host string, deny bool) ([]access.Rule, error) {
	user := strings.TrimPrefix(args[0], access.Principal(""))
	if user == "" {
		return nil, cli.Usagef("user name is empty")
	}
	var rules []access.Rule
	for _, text := range args[2:] {
		on, err := access.ParseResource(text)
		if err != nil {
			return nil, cli.Usagef("%w", err)
		}
		for _, word := range settings.SplitList(args[1]) {
			op, err := access.ParseOperation(word)
			if err != nil {
				return nil, cli.Usagef("%w", err)
			}
			rules = append(rules, access.Rule{Resource: on, User: user, Host: host, Operation: op, Deny: deny})
		}
	}
	if len(rules) == 0 {
		return nil, cli.Usagef("no operation specified")
	}
	return rules, nil
}

func (a *app) aclAddCommand(verb string, deny bool) *cobra.Command {
	var host string
	short := "Allow a user to perform operations on resources"
	if deny {
		short = "Deny a user operations on resources; overrides allow ACLs"
	}
	cmd := &cobra.Command{
		Use:   verb + " USER OPERATION[,OPERATION] RESOURCE...",
		Short: short,
		Example: "  leat acl " + verb + " alice write topic:orders\n" +
			"  leat acl " + verb + " billing read topic:orders-* group:billing",
		Args: cobra.MinimumNArgs(3),
	}
	cmd.Flags().StringVar(&host, "from", access.AnyHost, "apply only to clients from this `address`")
	var rules []access.Rule
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		rules, err = parseRules(args, host, deny)
		return err
	}
	cmd.RunE = a.withACLClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		for i := range rules { // brokers would store an ACL that matches no client
			if err := rules[i].Validate(); err != nil {
				return err
			}
		}
		results, err := accessadmin.AddRules(ctx, c, rules...)
		if err != nil {
			return err
		}
		var errs []error
		var done []access.Rule
		for i, err := range results {
			if err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", accessadmin.FormatRule(&rules[i]), err))
				continue
			}
			done = append(done, rules[i])
		}
		return errors.Join(append(errs, a.printRules(done, ""))...)
	})
	return cmd
}

func (a *app) printRules(rules []access.Rule, before string) error {
	return a.Print(listedRules(rules), func(w io.Writer) {
		for i := range rules {
			row(w, before+accessadmin.FormatRule(&rules[i]))
		}
	})
}

func (a *app) aclDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete USER [OPERATION[,OPERATION] RESOURCE...]",
		Aliases: []string{"rm"},
		Short:   "Delete the specified ACLs, or all ACLs of a user",
		Example: "  leat acl delete alice write topic:orders\n  leat acl delete alice",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 && len(args) < 3 {
				return errors.New("specify either a user, or a user with operations and resources")
			}
			return nil
		},
	}
	var filters []kmsg.DeleteACLsRequestFilter
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 1 {
			f := kmsg.NewDeleteACLsRequestFilter()
			f.ResourceType, f.ResourcePatternType = kmsg.ACLResourceTypeAny, kmsg.ACLResourcePatternTypeAny
			f.Principal = kmsg.StringPtr(access.Principal(strings.TrimPrefix(args[0], access.Principal(""))))
			f.Operation, f.PermissionType = kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
			filters = append(filters, f)
			return nil
		}
		rules, err := parseRules(args, "", false)
		for i := range rules {
			r := &rules[i]
			f := kmsg.NewDeleteACLsRequestFilter()
			f.ResourceType, f.ResourcePatternType, f.ResourceName = r.Type, r.Pattern, &r.Name
			f.Principal, f.Operation, f.PermissionType = kmsg.StringPtr(access.Principal(r.User)), r.Operation, kmsg.ACLPermissionTypeAny
			filters = append(filters, f)
		}
		return err
	}
	cmd.RunE = a.withACLClient(func(ctx context.Context, c *kgo.Client, args []string) error {
		if name := args[0]; strings.Contains(name, ":") && !strings.HasPrefix(name, access.Principal("")) {
			for _, f := range filters { // "acl list" shows a principal such as Group:ops like a user
				f.Principal = &name
				filters = append(filters, f)
			}
		}
		deleted, err := accessadmin.DeleteRules(ctx, c, filters...)
		if err == nil && len(deleted) == 0 {
			return cli.Hintf(errors.New("no matching ACL"), "\"leat acl list\" shows the ACLs")
		}
		return errors.Join(err, a.printRules(deleted, "deleted: "))
	})
	return cmd
}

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
			return cli.Usagef("specify exactly one operation")
		case rules[0].Pattern != kmsg.ACLResourcePatternTypeLiteral || rules[0].Name == access.AnyName:
			return cli.Usagef("specify one resource, without *")
		case rules[0].Operation == kmsg.ACLOperationAll || rules[0].User == access.AnyUser:
			return cli.Usagef("specify one user and one operation")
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
		return a.Print(result, func(w io.Writer) {
			word := "no"
			if d.Allowed {
				word = "yes"
			}
			row(w, word+": "+accessadmin.Explain(d))
		})
	})
	return cmd
}
