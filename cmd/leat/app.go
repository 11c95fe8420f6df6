package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base/buildinfo"
)

const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
	exitNoRow  = 3
)

// app holds the state of one invocation. Except for stderr, it is not safe for concurrent use.
type app struct {
	cli.Process
	stdin io.Reader

	client connection // flags shared by all commands that connect to brokers
	dir    directory

	command *cobra.Command // set by runE
	changes changeTracker
	dials   waiting.DialTracker
	waits   *waiting.Reporter
	running bool // the command line was valid and the command has started
}

func newApp(stdin io.Reader, stdout, stderr io.Writer, getenv func(string) string) *app {
	return &app{Process: cli.Process{Stdout: stdout, Stderr: stderr, Getenv: getenv}, stdin: stdin, waits: waiting.NewReporter(errorText, hintOf)}
}

var errInterrupted = errors.New("interrupted")

// run runs the command that args name and returns the exit status. Cancelling ctx shuts the command down.
func (a *app) run(ctx context.Context, args []string) int {
	root := a.root()
	root.SetArgs(args)
	if slices.Contains(args, cobra.ShellCompRequestCmd) || slices.Contains(args, cobra.ShellCompNoDescRequestCmd) {
		a.registerFlagCompletions(root)
	}
	cmd, err := root.ExecuteContextC(ctx)
	a.waits.ReportTo(nil)
	if err = a.dir.close(a.waits.Explain(err)); err == nil {
		return exitOK
	}
	status := exitFailed
	lacksFile := errors.As(err, new(*fs.PathError)) // it may appear later, so a supervisor must try again
	if !lacksFile && (!a.running || errors.As(err, new(*cli.UsageError))) {
		status = exitUsage
	} else if errors.Is(err, errNoRow) || errors.Is(err, adminclient.ErrUnknownStream) {
		status = exitNoRow
	}
	if errors.Is(err, syscall.EPIPE) { // the reader of stdout has closed the pipe
		return status
	}
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = errInterrupted
	}
	if cmd.Name() != "consume" { // a timeout of consume is not about its offset commits
		err = a.changes.explain(err)
	}
	err = a.dials.Explain(err)
	message := errorText(err)
	if status == exitUsage { // quotes the user's own input, and may span several lines
		message = cli.Escape(strings.TrimSpace(err.Error()), "\n\t")
	}
	fmt.Fprintf(a.Stderr, "%s: %s\n", cmd.CommandPath(), message)
	if hint := hintOf(err); hint != "" {
		fmt.Fprintf(a.Stderr, "hint: %s\n", cli.Escape(hint, ""))
	}
	if status == exitUsage {
		fmt.Fprintf(a.Stderr, "usage: %s\nsee %q for details\n", cmd.UseLine(), cmd.CommandPath()+" --help")
	}
	if (cmd.Name() == "serve" || cmd.Name() == "join") && serve.IsInvalidSetting(err) {
		return exitUsage // without the usage, because the command line is well-formed
	}
	return status
}

// runE adapts f to cobra's RunE. It removes duplicate arguments, because brokers reject a request
// that repeats a name.
func (a *app) runE(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		a.begin(cmd)
		return f(cmd.Context(), distinct(args))
	}
}

// begin records that cmd has passed cobra's checks and runs.
func (a *app) begin(cmd *cobra.Command) {
	a.running, a.command = true, cmd
	a.waits.ReportTo(a.Stderr)
	a.dials.Reporter = a.waits
}

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "leat",
		Short: "Run a Kafka-compatible broker, and administer leat or Kafka clusters",
		Long: "leat runs a Kafka-compatible broker (leat serve). Its client commands manage topics, records,\n" +
			"consumer groups and queues over the Kafka protocol, and work with leat and with any other Kafka broker.\n" +
			"With --dir they work on the data directory of an embedded Log.",
		Version:       version(),
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := settings.CheckEnvironment(a.Environ); err != nil {
			return err
		}
		return settings.RejectEmptyFlags(cmd.Flags(), a.Environ)
	}
	root.SetIn(a.stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	root.SetVersionTemplate("leat {{.Version}}\n")
	root.PersistentFlags().BoolVar(&a.Json, "json", false, "print JSON")
	a.client.addFlags(root.PersistentFlags(), a.Getenv)
	a.dir.addFlags(root.PersistentFlags())
	a.addDirKeyFlag(root.PersistentFlags(), &a.dir.keys, `a stopped --dir, and of the directory that "cluster backup" writes`)
	root.AddCommand(a.serveCommand(), a.consoleCommand(), a.topicCommand(), a.produceCommand(), a.consumeCommand(), a.tableCommand(), a.streamCommand(), a.aggregateCommand(), a.groupCommand(), a.queueCommand(), a.userCommand(), a.aclCommand(), a.quotaCommand(), a.clusterCommand(), a.backupCommand(), a.eraseCommand(), a.salvageCommand(), a.convertCommand(), a.mirrorCommand(), a.benchCommand())
	root.InitDefaultCompletionCmd() // cobra would add it too late for the calls below
	settings.DecimalCommand(root)
	noStrayArguments(root)
	return root
}

// noStrayArguments makes parent commands reject an unknown subcommand. By default cobra prints the
// help and succeeds.
func noStrayArguments(cmd *cobra.Command) {
	for _, c := range cmd.Commands() {
		noStrayArguments(c)
	}
	if cmd.HasParent() && cmd.HasSubCommands() && cmd.RunE == nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			msg := fmt.Sprintf("unknown command %q", args[0])
			if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
				msg += fmt.Sprintf("; did you mean %q?", near[0])
			}
			return cli.Usagef("%s", msg)
		}
		cmd.Args = cobra.ArbitraryArgs
		cmd.SuggestionsMinimumDistance = 2
	}
}

// version returns the output of --version, after the program's name.
func version() string {
	version, commit := buildinfo.Read()
	if commit == "" {
		return version
	}
	return version + " commit " + commit
}

// distinct returns list without duplicates, in order.
func distinct(list []string) []string {
	var out []string
	for _, e := range list {
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}
