package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
)

// serveCommand returns the command "leat serve".
//
// Special cases:
//   - A cluster node prints the "ready" line only after joining the cluster.
//   - With GOTRACEBACK=crash, as in leat.service, a Go panic ends the process with SIGABRT, and systemd
//     restarts it after 5 s. Without that variable, a panic exits with status 2, which prevents the
//     restart.
//   - Under systemd with Type=notify, the server notifies systemd once its readiness check (/readyz)
//     passes.
//   - "leat cluster join", which starts a new node, also reads the environment variables of serve.
//   - If controller.quorum.voters lists one node, leat starts a standalone Log. If it lists several,
//     leat starts a cluster node.
func (a *app) serveCommand() *cobra.Command {
	var c serve.Config
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a Kafka-compatible broker",
		Long: "Serve opens or creates a log and serves it to Kafka clients until SIGINT or SIGTERM; a second signal\n" +
			"exits immediately. SIGHUP reloads the certificates. Once clients can connect, it prints a line with\n" +
			"the address. Log messages go to stderr.\n\n" +
			"Each flag has an environment variable, such as LEAT_NODE_ID for --node-id. Flags take precedence\n" +
			"over variables, and variables over --config.\n\n" +
			"--admin or --authorize enables authentication, which stays on until --no-authentication. A non-loopback\n" +
			"address requires --tls-cert and --tls-key with authentication, or --insecure.",
		Example: "  leat serve --dir data\n" +
			"  leat serve --dir data --console 127.0.0.1:8080\n" +
			"  leat serve --dir data --metrics 127.0.0.1:9308\n" +
			"  leat serve --dir data --admin root --admin-password-file root.txt\n" +
			"  leat serve --dir data --bucket s3://backups/shop\n" +
			"  leat serve --config leat.yaml --check",
		Args: cobra.NoArgs,
	}
	c.AddFlagsTo(cmd)
	cli.HideInherited(cmd, "json")
	serve := a.runE(func(ctx context.Context, _ []string) error { return c.Run(ctx, &a.Process) })
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range []string{"brokers", "tls", "tls-ca", "timeout", "user", "password-file", "sasl-mechanism", "token-file", "command-config", "dir-bucket", "dir-bucket-key-file"} {
			if cmd.Flags().Changed(name) {
				return cli.Usagef("--%s is a client flag and does not apply to serve; see --listen, --tls-cert and --admin", name)
			}
		}
		if err := c.Configure(cmd.LocalNonPersistentFlags(), a.Getenv); err != nil {
			return err
		}
		return serve(cmd, args)
	}
	return cmd
}
