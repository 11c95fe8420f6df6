package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
)

func (a *app) userCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "user",
		Aliases: []string{"users"},
		Short:   "List, set and delete SCRAM users",
		Long:    "The brokers store salted SCRAM credentials, not passwords. Use \"leat acl\" to grant permissions.",
	}
	cmd.AddCommand(a.userListCommand(), a.userSetCommand(), a.userDeleteCommand())
	return cmd
}

// listedUser is a user in the JSON output of user list.
type listedUser struct {
	User       string   `json:"user"`
	Mechanisms []string `json:"mechanisms"`
}

func (a *app) userListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List users", Args: cobra.NoArgs}
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, _ []string) error {
		all, err := accessadmin.Users(ctx, c)
		if err != nil {
			return err
		}
		users := []listedUser{}
		for _, u := range all {
			users = append(users, listedUser{u.Name, u.Mechanisms})
		}
		return a.Print(users, func(w io.Writer) {
			row(w, "USER", "MECHANISMS")
			for _, u := range users {
				row(w, u.User, strings.Join(u.Mechanisms, ", "))
			}
		})
	})
	return cmd
}

func (a *app) userSetCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "set USER",
		Short: "Create a user, or change a user's password",
		Long: "Set creates a user or changes a password. It reads the password from a prompt, from stdin or from\n" +
			"--new-password-file. Clients that authenticated with the old password are disconnected.\n\n" +
			"Use TLS: the command sends a salted hash of the password, and that hash is enough to authenticate.\n" +
			"The brokers store only a credential derived from the hash. An attacker who steals that credential can test\n" +
			"guesses offline, impersonate a broker, and authenticate after observing one login.",
		Example: "  leat user set alice\n" +
			"  leat user set alice --new-password-file alice.txt",
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&file, "new-password-file", "", "`file` with the password, - for standard input")
	var password string
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		password, err = a.newPassword(file)
		return err
	}
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, args []string) error {
		if err := accessadmin.SetPassword(ctx, c, args[0], password); err != nil {
			return fmt.Errorf("user %q: %w", args[0], err)
		}
		return a.printUserChange(args[0], "set")
	})
	return cmd
}

func (a *app) userDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete USER",
		Aliases: []string{"rm"},
		Short:   "Delete a user and disconnect the user's clients; ACLs are kept",
		Args:    cobra.ExactArgs(1),
	}
	cmd.RunE = a.withClient(func(ctx context.Context, c *kgo.Client, args []string) error {
		err := accessadmin.DeleteUser(ctx, c, args[0])
		if errors.Is(err, kerr.ResourceNotFound) {
			err = cli.Hintf(err, "\"leat user list\" shows the users")
		}
		if err != nil {
			return fmt.Errorf("user %q: %w", args[0], err)
		}
		return a.printUserChange(args[0], "deleted")
	})
	return cmd
}

func (a *app) printUserChange(user, done string) error {
	return a.Print(map[string]any{"user": user, done: true}, func(w io.Writer) { row(w, done+" "+user) })
}
