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

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/admin/accessadmin"
)

// parseRules parses USER OPERATION[,OPERATION] RESOURCE...
func parseRules(args []string, host string, deny bool) ([]access.Rule, error) {
	user := strings.TrimPrefix(args[0], access.Principal(""))
	if user == "" {
		return nil, usagef("user name is empty")
	}
	var rules []access.Rule
	for _, text := range args[2:] {
		on, err := access.ParseResource(text)
		if err != nil {
			return nil, usagef("%w", err)
		}
		for _, word := range splitList(args[1]) {
			op, err := access.ParseOperation(word)
			if err != nil {
				return nil, usagef("%w", err)
			}
			rules = append(rules, access.Rule{Resource: on, User: user, Host: host, Operation: op, Deny: deny})
		}
	}
	if len(rules) == 0 {
		return nil, usagef("no operation specified")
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
	return a.print(listedRules(rules), func(w io.Writer) {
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
			return hintf(errors.New("no matching ACL"), "\"leat acl list\" shows the ACLs")
		}
		return errors.Join(err, a.printRules(deleted, "deleted: "))
	})
	return cmd
}
