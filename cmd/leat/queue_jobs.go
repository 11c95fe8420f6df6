package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// cellRunesMax is the length at which a table cuts a key or a value.
const cellRunesMax = 48

// listedJobs is the JSON output of queue jobs.
type listedJobs struct {
	Jobs   []listedJob `json:"jobs"`
	Next   string      `json:"next"` // for --page; "" after the last page
	Paused bool        `json:"paused,omitempty"`
}

// listedJob is a job in the JSON output of queue jobs. The times are RFC 3339, "never" or "".
type listedJob struct {
	Job       string      `json:"job"`
	State     queue.State `json:"state"`
	Attempts  int         `json:"attempts"`
	LastError string      `json:"last_error"`
	Since     string      `json:"since"`
	NextRun   string      `json:"next_run"`
	recordjson.Record
}

// jsonRecord returns the JSON form of the contents of a job or a schedule.
func jsonRecord(key, value []byte, headers []recordbatch.RecordHeader) (r recordjson.Record) {
	split := func(b []byte) (text *string, base64 []byte) {
		if b != nil && utf8.Valid(b) {
			return new(string(b)), nil
		}
		return nil, b
	}
	r.Key, r.KeyBase64 = split(key)
	r.Value, r.ValueBase64 = split(value)
	for _, h := range headers {
		text, base64 := split(h.Value)
		r.Headers = append(r.Headers, recordjson.Header{Key: h.Key, Value: text, ValueBase64: base64})
	}
	return r
}

// cell returns the start of a key or a value, for a table.
func cell(b []byte) string {
	if text := string(b); utf8.RuneCountInString(text) > cellRunesMax {
		return fmt.Sprintf("%.*s...", cellRunesMax, text)
	}
	return cmp.Or(string(b), "-")
}

func (a *app) queueJobsCommand() *cobra.Command {
	var state, key string
	var req queueapi.Request
	cmd := &cobra.Command{
		Use:   "jobs QUEUE",
		Short: "List the unfinished jobs of a queue, with their attempts and last error",
		Long: "List a page of the unfinished jobs and dead letters of a queue. The table shortens keys and values;\n" +
			"--json prints them in full.\n\n" + shapeHelp,
		Example:           "  leat queue jobs mailer --state retrying\n  leat queue jobs mailer --key ada",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeQueues,
	}
	f := cmd.Flags()
	f.StringVar(&state, "state", "", "list only the jobs in this `state`: in_flight, retrying, dead, blocked, scheduled or ready")
	f.StringVar(&key, "key", "", "list only the jobs with exactly this `key`")
	f.IntVarP(&req.Limit, "limit", "n", 50, "list up to this `number` of jobs, at most 1000")
	f.StringVar(&req.Page, "page", "", "continue at the `token` that the previous page has printed")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		req.State, err = parseState(state)
		if err != nil {
			return err
		} else if req.Limit < 1 || req.Limit > queueapi.LimitMax {
			return cli.Usagef("--limit %d must be from 1 to %d", req.Limit, queueapi.LimitMax)
		}
		return nil
	}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, args []string) error {
		req.Group = args[0]
		shapes := make(topicShapes)
		var page queueapi.Response
		var failed error
		if f.Changed("key") {
			page, failed = a.jobsWithKey(ctx, client, req, key, shapes)
		} else {
			page, failed = adminclient.Jobs(ctx, client, req)
		}
		failed = annotate(withQueueHint(failed, req.Group), "", "queue %q", req.Group)
		if failed != nil && len(page.Jobs) == 0 && page.Next == "" {
			return failed
		}
		out := listedJobs{[]listedJob{}, page.Next, adminclient.DescribeQueues(ctx, client, args)[0].Paused}
		if out.Paused {
			a.announce("queue", req.Group, "It is paused, so no job starts.")
		}
		for _, j := range page.Jobs {
			if err := a.loadShapes(ctx, client, shapes, j.Topic); err != nil {
				failed = errors.Join(failed, err)
			}
			r := jsonRecord(j.Key, j.Value, j.Headers)
			r.KeyText, r.ValueText = shapes.texts(j.Topic, j.Key, j.Value)
			r.Topic, r.Partition, r.Offset = j.Topic, &j.Partition, new(int64(j.Offset))
			out.Jobs = append(out.Jobs, listedJob{j.JobID.String(), j.State, j.Attempts, j.LastError, adminclient.FormatMillis(j.Since), adminclient.FormatMillis(j.NextRun), r})
		}
		return errors.Join(failed, a.Print(out, func(w io.Writer) { writeJobs(w, &page, shapes) }))
	})
	return cmd
}

// jobsWithKey returns a page of the jobs with a typed key. Unless it fails, it searches until it has a match or has seen all jobs.
func (a *app) jobsWithKey(ctx context.Context, client *kgo.Client, req queueapi.Request, key string, shapes topicShapes) (page queueapi.Response, err error) {
	var unknown error // why a key could be compared only as bytes
	search := adminclient.JobSearch{Group: req.Group, State: req.State, Page: req.Page, Limit: req.Limit, JobsMax: math.MaxInt,
		Until: time.Now().Add(a.client.timeout / 2), // leaves time to print what it has found
		Match: func(j *queueapi.Job) bool {
			unknown = cmp.Or(unknown, a.loadShapes(ctx, client, shapes, j.Topic))
			return adminclient.IsKey(shapes[j.Topic].Key, j.Key, key)
		}}
	for more := true; more; {
		var found adminclient.FoundJobs
		found, err = adminclient.SearchJobs(ctx, client, search)
		for _, j := range found.Jobs {
			page.Jobs = append(page.Jobs, j.Job)
		}
		page.Next, search.Page = found.Next, found.Next
		more = err == nil && found.Stopped && len(page.Jobs) == 0
	}
	return page, cmp.Or(err, unknown, shapes.checkKey(key))
}

func writeJobs(w io.Writer, page *queueapi.Response, shapes topicShapes) {
	row(w, "JOB", "STATE", "FOR", "ATTEMPTS", "NEXT RUN", "KEY", "VALUE", "LAST ERROR")
	for _, j := range page.Jobs {
		age := "-"
		if j.Since != -1 {
			age = max(0, time.Since(time.UnixMilli(j.Since))).Round(time.Second).String()
		}
		key, value := shapes.shown(j.Topic, j.Key, j.Value)
		row(w, j.JobID, j.State, age, j.Attempts, cmp.Or(adminclient.FormatMillis(j.NextRun), "-"), cell(key), cell(value), cmp.Or(j.LastError, "-"))
	}
	if page.Next != "" {
		fmt.Fprintf(w, "there may be more; continue with --page %s\n", shellWord(page.Next))
	}
}

// changedJob is a job in the JSON output of the actions.
type changedJob struct {
	Job     string      `json:"job"`
	Was     queue.State `json:"was"`
	Changed bool        `json:"changed"`
}

func (a *app) queueRunCommand() *cobra.Command {
	cmd := a.jobAction(&cobra.Command{
		Use:     "run QUEUE [JOB...]",
		Short:   "Run delayed or retrying jobs now, or redrive chosen dead letters",
		Example: "  leat queue run mailer mails:0:17\n  leat queue run mailer --state retrying\n  leat queue run mailer --state dead --key ada",
	}, &queueapi.Request{Op: queueapi.RunJob}, "made ready", "redrove")
	return a.withSelection(cmd, queueapi.RunJobs, "made ready", "redrove")
}

func (a *app) queueCancelCommand() *cobra.Command {
	cmd := a.jobAction(&cobra.Command{
		Use:     "cancel QUEUE [JOB...]",
		Short:   "Cancel jobs, even running ones, or discard dead letters",
		Example: "  leat queue cancel mailer mails:0:17\n  leat queue cancel mailer --state scheduled --key ada",
	}, &queueapi.Request{Op: queueapi.CancelJob}, "canceled", "discarded")
	return a.withSelection(cmd, queueapi.CancelJobs, "canceled", "discarded")
}

func (a *app) queueDiscardCommand() *cobra.Command {
	cmd := a.withSelection(a.jobAction(&cobra.Command{
		Use:     "discard QUEUE [JOB...]",
		Short:   "Discard dead letters, and leave all other jobs as they are",
		Example: "  leat queue discard mailer mails:0:17\n  leat queue discard mailer --key ada\n  leat queue discard mailer --all",
	}, &queueapi.Request{Op: queueapi.CancelJob}, "canceled", "discarded"), queueapi.CancelJobs, "canceled", "discarded")
	// The command is "cancel --dead", and keeps the flags of that command.
	cmd.Long = cmd.Short + ".\nA dead letter is named by its job, TOPIC:PARTITION:OFFSET, as \"leat queue jobs\" prints it.\n" +
		"Instead of naming dead letters, you can select them with --key or --all.\n" + selectionTimeoutHelp
	f := cmd.Flags()
	f.Lookup("all").Usage, f.Lookup("key").Usage = "select all dead letters", "select the dead letters with this `key`"
	f.Lookup("dead").Usage, f.Lookup("state").Usage = "has no effect, because this command always acts on dead letters", "`state` to select; only dead is accepted"
	return cmd
}

func (a *app) queueRescheduleCommand() *cobra.Command {
	req := &queueapi.Request{Op: queueapi.RescheduleJob}
	cmd := a.jobAction(&cobra.Command{
		Use:     "reschedule QUEUE JOB... --at TIME",
		Short:   "Delay waiting jobs until another time",
		Example: "  leat queue reschedule mailer mails:0:17 --at 2h",
	}, req, "rescheduled", "")
	var at string
	cmd.Flags().StringVar(&at, "at", "", "a `time`, such as 2026-01-31T12:00:00Z, or a duration from now, such as 2h")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		t, err := parseTime(at, time.Now())
		if d, notDuration := time.ParseDuration(at); notDuration == nil {
			t, err = time.Now().Add(d), nil
		}
		req.At = t.UnixMilli()
		if err != nil {
			return cli.Usagef("--at %w", err)
		}
		return nil
	}
	return cmd
}

// jobAction completes a command that sends req for each job. The verbs report that for a job, and for a dead letter.
func (a *app) jobAction(cmd *cobra.Command, req *queueapi.Request, verb, deadVerb string) *cobra.Command {
	var ids []queueapi.JobID
	var dead bool
	if deadVerb != "" {
		cmd.Flags().BoolVar(&dead, "dead", false, "act only on dead letters, even if other jobs have the same offsets")
	}
	cmd.Long = cmd.Short + ".\nA job is TOPIC:PARTITION:OFFSET, as \"leat queue jobs\" prints it."
	cmd.ValidArgsFunction = a.completeQueues
	cmd.Args = cobra.MatchAll(cobra.MinimumNArgs(2), func(_ *cobra.Command, args []string) error {
		for _, arg := range distinct(args[1:]) {
			id, err := adminclient.ParseJobID(arg)
			if err != nil {
				return cli.Usagef("%w", err)
			}
			ids = append(ids, id)
		}
		return nil
	})
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, args []string) error {
		done, errs := []changedJob{}, []error{}
		req.Group = args[0]
		for _, req.Job = range ids {
			req.Job.Dead = dead || cmd.CalledAs() == "discard"
			result, err := a.change(ctx, client, req)
			errs = append(errs, annotate(err, "", "queue %q", req.Group))
			if result.State != "" {
				done = append(done, changedJob{req.Job.String(), result.State, err == nil})
			}
		}
		return errors.Join(append(errs, a.Print(done, func(w io.Writer) {
			for _, j := range done {
				if j.Changed && j.Was == queue.Dead {
					row(w, deadVerb+" the dead letter of "+j.Job)
				} else if j.Changed {
					row(w, fmt.Sprintf("%s %s, which was %s", verb, j.Job, strings.ReplaceAll(string(j.Was), "_", " ")))
				}
			}
		}))...)
	})
	return cmd
}

// change is adminclient.Operate for a request that changes something.
func (a *app) change(ctx context.Context, client *kgo.Client, req *queueapi.Request) (queueapi.Response, error) {
	a.changes.sent.Store(true)
	result, err := adminclient.Operate(ctx, client, req)
	return result, withQueueHint(err, req.Group)
}

// withQueueHint replaces the general hints, which are about topics and consumer groups. name is "" for a schedule.
func withQueueHint(err error, name string) error {
	switch {
	case errors.Is(err, adminclient.ErrInvalidPage):
		return cli.Hintf(err, "omit --page to start at the first job")
	case errors.Is(err, kerr.InvalidConfig):
		return cli.Hintf(err, "--help shows examples")
	case errors.Is(err, kerr.GroupIDNotFound):
		return cli.Hintf(err, `"leat queue list" shows the queues`)
	case errors.Is(err, kerr.NonEmptyGroup):
		return cli.Hintf(err, `stop the queue's workers first; "leat queue list" counts them`)
	case errors.Is(err, kerr.UnknownTopicOrPartition) && name != "":
		return cli.Hintf(err, `"leat queue describe %s" shows its partitions`, shellWord(name))
	}
	return err
}
