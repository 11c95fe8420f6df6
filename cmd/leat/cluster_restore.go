package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

func (a *app) clusterRestoreCommand() *cobra.Command {
	var dir string
	var keys settings.KeyFile
	cmd := &cobra.Command{
		Use:     "restore BACKUP --dir DIR",
		Short:   "Alias of \"leat backup restore\" for a backup directory",
		Example: "  leat cluster restore /backups/leat --dir data",
		Args: func(cmd *cobra.Command, args []string) error {
			a.warnOfClientFlags(cmd, "--dir")
			return cobra.ExactArgs(1)(cmd, args)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "data `directory` to create")
	a.addDirKeyFlag(cmd.Flags(), &keys, "the backup")
	cli.HideInherited(cmd, "json")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error {
		if dir == "" {
			return cli.Usagef("--dir must name the data directory to create")
		}
		if err := settings.RejectLiteralDirectory("--dir", dir); err != nil {
			return err
		}
		return a.restoreDirectory(ctx, args[0], dir, keys)
	})
	return cmd
}
