package main

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/internal/backup"
)

// restored is the JSON output of cluster restore.
type restored struct {
	Dir string `json:"dir"`
}

func (a *app) clusterRestoreCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "restore BACKUP --dir DIR",
		Short: "Copy a backup to a new data directory",
		Long: "Restore copies a directory that \"leat cluster backup\" has written, and leaves it unchanged. Serve\n" +
			"the copy standalone, or as one seed of a new cluster whose other nodes have empty directories.\n" +
			"If the backup was taken with --bucket, its tiered records are only there, and the copy needs that bucket.",
		Example: "  leat cluster restore /backups/leat --dir data",
		Args: func(cmd *cobra.Command, args []string) error {
			a.warnOfClientFlags(cmd, "--dir")
			return cobra.ExactArgs(1)(cmd, args)
		},
	}
	cmd.Flags().StringVar(&dir, "dir", "", "data `directory` to create")
	hideInherited(cmd, "json")
	cmd.RunE = a.runE(func(_ context.Context, args []string) error {
		if dir == "" {
			return usagef("--dir must name the data directory to create")
		}
		if err := backup.Restore(args[0], dir); err != nil {
			return err
		}
		return a.print(restored{dir}, func(w io.Writer) { row(w, "restored "+args[0]+" to "+dir) })
	})
	return cmd
}
