package main

import "github.com/spf13/cobra"

func (a *app) clusterCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Inspect, resize, rebalance, back up, restore and recover a cluster",
	}
	cmd.AddCommand(a.clusterStatusCommand(), a.clusterJoinCommand(), a.clusterReplicateCommand(), a.clusterReassignCommand(), a.clusterDrainCommand(), a.clusterRemoveCommand(), a.clusterRecoverCommand(), a.clusterBackupCommand(), a.clusterRestoreCommand())
	return cmd
}
