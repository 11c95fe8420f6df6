package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

// deletionText stands in the place of a value in the text output of stream read.
const deletionText = "(deleted)"

// errOnlyStreams is the error of a command that would write to a topic with event streams.
var errOnlyStreams = cli.Hintf(errors.New("the topic has event streams, which reject other writes"),
	`a program adds events with Streams.Append; "leat stream delete" deletes a whole stream`)

func (a *app) streamCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "stream",
		Aliases: []string{"streams"},
		Short:   "Read and delete event streams",
		Long: "An event stream is the history of one key, in a topic that a program has created with OpenStreams.\n" +
			"These commands need leat's brokers.",
	}
	cmd.AddCommand(a.streamReadCommand(), a.streamDeleteCommand())
	return cmd
}

// withStream connects and calls f with the streams of a topic, and the key that the user has typed.
func (a *app) withStream(ctx context.Context, topic, keyText string, flags *keyFlags, f func(*adminclient.Streams, []byte) error) error {
	if err := flags.validate(); err != nil {
		return err
	}
	client, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	streams, err := adminclient.OpenStreams(ctx, client, topic, a.client.timeout)
	if err != nil {
		return explainStreamError(topic, keyText, err)
	}
	key, err := flags.encoding.Keys(streams.Shapes.Key).Key(keyText)
	if err != nil {
		return cli.Usagef("key %q %w", keyText, err)
	}
	return explainStreamError(topic, keyText, f(streams, key))
}

// explainStreamError adds the topic and advice to an error, which may be nil.
func explainStreamError(topic, keyText string, err error) error {
	if errors.Is(err, adminclient.ErrUnknownStream) {
		err = fmt.Errorf("%w with the key %q", err, keyText)
	}
	err = explainTableError(topic, err)
	switch {
	case errors.Is(err, adminclient.ErrNoStreams):
		return cli.Hintf(err, `"leat consume --key" prints the records of a key in any topic`)
	case errors.Is(err, adminclient.ErrDeletionUnfinished):
		return cli.Hintf(err, "repeat the command to complete the deletion; until then, the stream may reject appends")
	case errors.Is(err, adminclient.ErrStreamGap):
		return cli.Hintf(err, "to read the later events, pass the missing version as --after")
	}
	return err
}

// streamReadConfig holds the flags of stream read.
type streamReadConfig struct {
	keyFlags
	decode       decodeConfig
	format       string
	after, limit int64
}

func (a *app) streamReadCommand() *cobra.Command {
	var c streamReadConfig
	cmd := &cobra.Command{
		Use:   "read TOPIC KEY",
		Short: "Print the events of a key",
		Long: "Read prints the version, time and value of each event, separated by tabs. If the stream was deleted, the first line is\n" +
			"that deletion, with " + deletionText + " in the place of a value. If the stream has never had an event, the exit status is 3.\n" +
			"If it has lost an event, the command prints the earlier events and fails.\n\n" +
			keyHelp + "\n\n" +
			"A deletion has a null value. --format accepts these placeholders: %n version,\n" + formatHelp,
		Example: "  leat stream read orders order-12\n" +
			"  leat stream read orders order-12 --after 20 --limit 5 --json",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeTopic,
	}
	c.add(cmd)
	f := cmd.Flags()
	c.decode.addFlags(f)
	f.StringVar(&c.format, "format", "", "print each event with this `template`")
	f.Int64Var(&c.after, "after", 0, "only what follows this `version`")
	f.Int64VarP(&c.limit, "limit", "n", 0, "exit after this many `events`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begin(cmd) // runE would drop a key that equals the topic's name
		return a.streamRead(cmd.Context(), args[0], args[1], &c)
	}
	return cmd
}

func (a *app) streamRead(ctx context.Context, topic, keyText string, c *streamReadConfig) error {
	if c.after < 0 || c.after == math.MaxInt64 {
		return cli.Usagef("--after must be 0 or a version of the stream")
	}
	if c.limit < 0 {
		return cli.Usagef("--limit must not be negative")
	}
	decoder, release, err := a.newRecordDecoder(ctx, c.decode)
	if err != nil {
		return err
	}
	defer release()
	write, err := a.eventWriter(c.format, decoder)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(a.Stdout, 64<<10)
	return a.withStream(ctx, topic, keyText, &c.keyFlags, func(streams *adminclient.Streams, key []byte) error {
		decoder.shapes[topic] = streams.Shapes
		return streams.Read(ctx, key, c.after, c.limit, func(events []adminclient.Event) error {
			for _, e := range events {
				if err := write(out, e.Version, rowRecord(topic, e.Row)); err != nil {
					return fmt.Errorf("printing: %w", err)
				}
			}
			return annotate(out.Flush(), "", "printing")
		})
	})
}

// eventWriter prints an event or a deletion.
type eventWriter func(w io.Writer, version int64, r *kgo.Record) error

func (a *app) eventWriter(format string, d *recordDecoder) (eventWriter, error) {
	switch {
	case a.Json:
		write, err := a.recordWriter(&consumeConfig{output: "json", format: format}, d)
		return jsonEventWriter(write), err
	case format == "":
		return d.writeEventLine, nil
	}
	f, err := parseFormatOf(format, recordVerbs+"n")
	if err != nil {
		return nil, cli.Usagef("--format %w", err)
	}
	return func(w io.Writer, version int64, r *kgo.Record) error {
		text := d.text(r)
		text.version = version
		_, err := w.Write(f.appendTo(nil, &text))
		return err
	}, nil
}

// jsonEventWriter puts the fields of an event before those of the object that writeRecord prints.
func jsonEventWriter(writeRecord func(*bufio.Writer, *kgo.Record) error) eventWriter {
	var object bytes.Buffer
	buffered := bufio.NewWriter(&object)
	return func(w io.Writer, version int64, r *kgo.Record) error {
		object.Reset()
		if err := writeRecord(buffered, r); err != nil {
			return err
		}
		_ = buffered.Flush() // a bytes.Buffer cannot fail
		fields := bytes.TrimPrefix(object.Bytes(), []byte("{"))
		_, err := fmt.Fprintf(w, `{"version":%d,"deleted":%t,%s`, version, r.Value == nil, fields)
		return err
	}
}

func (d *recordDecoder) writeEventLine(w io.Writer, version int64, r *kgo.Record) error {
	value := cli.Printable(string(d.text(r).Value))
	if r.Value == nil {
		value = deletionText
	} else if value == deletionText { // an event must not pass for a deletion
		value = strconv.Quote(value)
	}
	_, err := fmt.Fprintf(w, "%d\t%s\t%s\n", version, r.Timestamp.UTC().Format(timeFormat), value)
	return err
}

// deletedStream is the JSON output of stream delete.
type deletedStream struct {
	Topic    string `json:"topic"`
	Version  int64  `json:"version"`
	Events   int64  `json:"events"`
	Executed bool   `json:"executed"`
}

func (a *app) streamDeleteCommand() *cobra.Command {
	var flags keyFlags
	var execute bool
	cmd := &cobra.Command{
		Use:   "delete TOPIC KEY",
		Short: "Delete all events of a key",
		Long: "Delete shows how many events a stream has, and deletes them only with --execute. The user needs the read and write\n" +
			"ACLs on the topic. If the stream has never had an event, the exit status is 3.\n\n" +
			"If the command fails or is interrupted, repeat it. Then run \"leat erase\" to remove the events from the files.\n\n" +
			keyHelp,
		Example: "  leat stream delete customers ann@example.com\n" +
			"  leat stream delete customers ann@example.com --execute",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeTopic,
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&execute, "execute", false, "delete the events")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begin(cmd) // runE would drop a key that equals the topic's name
		return a.streamDelete(cmd.Context(), args[0], args[1], &flags, execute)
	}
	return cmd
}

func (a *app) streamDelete(ctx context.Context, topic, keyText string, flags *keyFlags, execute bool) error {
	return a.withStream(ctx, topic, keyText, flags, func(streams *adminclient.Streams, key []byte) error {
		state, err := streams.Describe(ctx, key)
		if err != nil {
			return err
		}
		result := deletedStream{topic, state.Version, state.Events(), execute}
		if !execute {
			return a.Print(result, func(w io.Writer) {
				fmt.Fprintf(w, "%s\n\nnothing was deleted; use --execute to delete the stream\n", adminclient.DeletionEffect(state))
			})
		}
		err = streams.Delete(ctx, key, state, func() { fmt.Fprintln(a.Stderr, "still deleting") })
		if err != nil {
			return err
		}
		return a.Print(result, func(w io.Writer) {
			fmt.Fprintf(w, "deleted the stream %s in %s\n", cli.Printable(keyText), topic)
			fmt.Fprintln(w, `"leat erase" removes its events from the files`)
		})
	})
}
