package main

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	_ "time/tzdata" // an image may have no database of time zones

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

func (a *app) scheduleCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "schedule",
		Aliases: []string{"schedules"},
		Short:   "List, set and delete schedules, which produce a record at each tick",
	}
	cmd.AddCommand(a.scheduleListCommand(), a.scheduleSetCommand(), a.scheduleDeleteCommand())
	return cmd
}

// listedSchedule is a schedule in the JSON output of queue schedule list. The times are RFC 3339, "never" or "".
type listedSchedule struct {
	Schedule string `json:"schedule"`
	Every    string `json:"every"` // a duration, or ""
	Cron     string `json:"cron"`
	TimeZone string `json:"time_zone"`
	CatchUp  bool   `json:"catch_up"`
	Last     string `json:"last"`
	Next     string `json:"next"`
	Error    string `json:"error"`
	recordjson.Record
}

func (a *app) scheduleListCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List schedules with their last and next tick", Args: cobra.NoArgs}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		var all []queueapi.ScheduleInfo
		var omitted error
		for req, more := (queueapi.Request{Op: queueapi.ListSchedules}), true; more; more = req.Page != "" {
			page, err := adminclient.Operate(ctx, client, &req)
			if err != nil {
				return err
			}
			all, req.Page = append(all, page.Schedules...), page.Next
			if page.Omits {
				omitted = errors.New("this user may not read their topics")
			}
		}
		a.warn(annotate(omitted, "", "schedules are missing"))
		out := []listedSchedule{}
		shapes := make(topicShapes)
		for _, s := range all {
			if err := a.loadShapes(ctx, client, shapes, s.Topic); err != nil {
				return err
			}
			l := listedSchedule{s.Name, "", s.Cron, s.TimeZone, s.CatchUp, adminclient.FormatMillis(s.Last), adminclient.FormatMillis(s.Next), s.Error, jsonRecord(s.Key, s.Value, s.Headers)}
			l.Topic = s.Topic
			l.KeyText, l.ValueText = shapes.texts(s.Topic, s.Key, s.Value)
			if s.Every != 0 {
				l.Every = s.Every.String()
			}
			out = append(out, l)
		}
		return a.Print(out, func(w io.Writer) {
			row(w, "SCHEDULE", "TOPIC", "TICKS", "CATCH UP", "LAST", "NEXT", "VALUE", "ERROR")
			for i, s := range all {
				_, value := shapes.shown(s.Topic, s.Key, s.Value)
				row(w, s.Name, s.Topic, adminclient.FormatTiming(s.Schedule), s.CatchUp, cmp.Or(out[i].Last, "-"), cmp.Or(out[i].Next, "-"), cell(value), cmp.Or(s.Error, "-"))
			}
		})
	})
	return cmd
}

func (a *app) scheduleSetCommand() *cobra.Command {
	var s queueapi.Schedule
	var key, value string
	var headers []string
	cmd := &cobra.Command{
		Use:   "set NAME --topic TOPIC (--every DURATION | --cron EXPRESSION)",
		Short: "Create a schedule, or replace its whole definition",
		Example: "  leat queue schedule set report --topic reports --cron '30 2 * * mon-fri' --time-zone Europe/Berlin\n" +
			"  leat queue schedule set poll --topic polls --every 5m --value feeds",
		Args: cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	f.StringVarP(&s.Topic, "topic", "t", "", "the `topic` of the records")
	f.DurationVar(&s.Every, "every", 0, "the interval between ticks")
	f.StringVar(&s.Cron, "cron", "", "a crontab `expression` of five fields, or a name such as @daily")
	f.StringVar(&s.TimeZone, "time-zone", "", "the `zone` of --cron, such as Europe/Berlin (default UTC)")
	f.BoolVar(&s.CatchUp, "catch-up", false, "produce all missed ticks, instead of only the latest")
	f.StringVar(&key, "key", "", "the `key` of the records")
	f.StringVar(&value, "value", "", "the `value` of the records")
	f.StringArrayVarP(&headers, "header", "H", nil, "add the header `name=value`; may be repeated")
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		if s.Topic == "" || (s.Every == 0) == (s.Cron == "") {
			return cli.Usagef("a schedule needs --topic, and either --every or --cron")
		}
		s.Name = args[0]
		for _, h := range headers {
			name, value, ok := strings.Cut(h, "=")
			if !ok {
				return cli.Usagef("--header %q must be name=value", h)
			}
			s.Headers = append(s.Headers, recordbatch.RecordHeader{Key: name, Value: []byte(value)})
		}
		return nil
	}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		shapes, err := adminclient.TopicShapes(ctx, client, s.Topic, a.client.timeout)
		if err != nil {
			return err
		}
		if f.Changed("key") {
			s.Key, err = adminclient.ParseKey(shapes.Key, key)
			if err != nil {
				return cli.Usagef("--key %q %w", key, err)
			}
		}
		s.Value, err = shapes.Value.Key(value)
		if err != nil {
			return cli.Usagef("--value %q %w", value, err)
		}
		return a.changeEach("schedule", names, "set", func(name string) error {
			found, err := adminclient.FindSchedules(ctx, client, name)
			if err != nil {
				return annotate(err, "", "schedule %q", name)
			}
			if old, ok := found[name]; ok {
				a.announce("schedule", name, adminclient.ScheduleReplaced(old))
			}
			_, err = a.change(ctx, client, &queueapi.Request{Op: queueapi.SetSchedule, Schedule: s})
			return annotate(err, "", "schedule %q", name)
		})
	})
	return cmd
}

func (a *app) scheduleDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "delete NAME...", Aliases: []string{"rm"}, Short: "Delete schedules; their records stay", Args: cobra.MinimumNArgs(1)}
	cmd.RunE = a.withPatientClient(func(ctx context.Context, client *kgo.Client, names []string) error {
		return a.changeEach("schedule", names, "deleted", func(name string) error {
			_, err := a.change(ctx, client, &queueapi.Request{Op: queueapi.DeleteSchedule, Schedule: queueapi.Schedule{Name: name}})
			return err
		})
	})
	return cmd
}
