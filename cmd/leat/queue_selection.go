package main

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// changedJobs is the JSON output of an action on a selection.
type changedJobs struct {
	Changed  int64                 `json:"changed"`
	ByState  map[queue.State]int64 `json:"by_state"`
	Skipped  int64                 `json:"skipped"` // always 0
	Exact    bool                  `json:"exact"`   // otherwise more jobs may have been changed
	Complete bool                  `json:"complete"`
}

// parseState parses the flag --state, which may be empty.
func parseState(flag string) (queue.State, error) {
	state := queue.State(strings.ReplaceAll(flag, "-", "_"))
	if state != "" && !slices.Contains(queueapi.States, state) {
		return "", cli.Usagef("--state %q must be one of %v", flag, queueapi.States)
	}
	return state, nil
}

const selectionTimeoutHelp = "A selection is changed in several requests, and --timeout applies to each. After an error, run the command again to change the rest."

// withSelection lets a result of jobAction take flags that select jobs, in place of their names.
func (a *app) withSelection(cmd *cobra.Command, op queueapi.Op, verb, deadVerb string) *cobra.Command {
	req := &queueapi.Request{Op: op}
	var state, key string
	var all bool
	f := cmd.Flags()
	f.StringVar(&state, "state", "", "select the jobs in this `state`: in_flight, retrying, dead, blocked, scheduled or ready")
	f.StringVar(&key, "key", "", "select the jobs with this `key`")
	f.BoolVar(&all, "all", false, "select all jobs and dead letters")
	cmd.Long += "\nInstead of naming jobs, you can select them with --state, --key or --all. Without --state, the selection includes dead letters.\n" +
		selectionTimeoutHelp
	selects := func() bool { return f.Changed("state") || f.Changed("key") || all }
	namedArgs, runNamed := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) (err error) {
		if !selects() {
			return namedArgs(cmd, args)
		}
		req.State, err = parseState(state)
		if f.Changed("key") {
			req.Key, req.Typed = []byte(key), true
		}
		dead, _ := f.GetBool("dead") // jobAction has defined it
		switch dead = dead || cmd.CalledAs() == "discard"; {
		case err != nil:
			return err
		case f.Changed("state") && state == "": // an unset shell variable must not select every state
			return cli.Usagef("--state must name a state")
		case len(args) != 1:
			return cli.Usagef("a selection takes one queue, and no jobs")
		case all == (req.State != "" || req.Key != nil):
			return cli.Usagef("select with a --state, a --key or both, or else with --all")
		case dead && req.State != "" && req.State != queue.Dead:
			return cli.Usagef("--state %s selects no dead letters", state)
		case dead:
			req.State = queue.Dead
		}
		req.All = all && !dead
		return nil
	}
	runSelected := a.withPatientConnection(func(ctx context.Context, client *kgo.Client, args []string) error {
		req.Group = args[0]
		if req.State == queue.Dead {
			verb = deadVerb
		}
		return a.changeJobs(ctx, client, req, verb)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if selects() {
			return runSelected(cmd, args)
		}
		return runNamed(cmd, args)
	}
	return cmd
}

// changeJobs changes a selection, and prints the totals also after an error.
func (a *app) changeJobs(ctx context.Context, client *kgo.Client, req *queueapi.Request, verb string) error {
	counting, cancel := a.withTimeout(ctx)
	defer cancel()
	if selected := adminclient.CountSelected(counting, client, req, a.previewTime()); selected.Sum() > 0 {
		a.announce("queue", req.Group, selected.Describe()...)
	}
	a.changes.sent.Store(true)
	bar, shown := a.progress(-1, "jobs"), int64(0)
	t, err := adminclient.ChangeJobs(ctx, client, req, a.withTimeout, func(t queueapi.Totals) bool {
		bar.add(int(t.Sum() - shown))
		shown = t.Sum()
		return true
	})
	bar.end()
	if err = annotate(withQueueHint(err, req.Group), "", "queue %q", req.Group); err != nil && t.Examined == 0 && !t.Uncertain {
		return err
	}
	out := changedJobs{t.Sum(), make(map[queue.State]int64), 0, !t.Uncertain, err == nil}
	for _, state := range queueapi.States {
		out.ByState[state] = t.Changed[state]
	}
	return errors.Join(err, a.Print(out, func(w io.Writer) { row(w, verb+" "+t.String()) }))
}
