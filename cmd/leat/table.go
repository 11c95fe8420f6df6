package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

func (a *app) tableCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "table",
		Aliases: []string{"tables"},
		Short:   "Read, put and delete the rows of tables",
		Long: "A table is a compacted topic with leat.table=true, whose rows are the latest record of each key.\n" +
			"These commands read the rows without replaying the topic, and need leat's brokers.",
	}
	cmd.AddCommand(a.tableGetCommand(), a.tableScanCommand(), a.tablePutCommand(), a.tableDeleteCommand())
	return cmd
}

// shapeHelp documents the encoding adminclient.AutoKeys, and keyHelp adds what applies to an argument.
const (
	shapeHelp = "If a program has created a topic or table with a codec such as IntCodec or TupleCodec, a key or value is its fields with\n" +
		"commas between them, such as 42 or alice,2026-01-31T12:00:00Z. Other keys and values are text."
	keyHelp = shapeHelp + "\nPut -- before an argument that starts with a minus sign."
)

// keyFlags holds the flag that all table commands share.
type keyFlags struct{ encoding adminclient.KeyEncoding }

func (f *keyFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar((*string)(&f.encoding), "key-encoding", string(adminclient.AutoKeys),
		"`encoding` of keys in arguments and text output: auto (by the table's key shape), text, hex or base64")
	completeWords(cmd, "key-encoding", string(adminclient.AutoKeys), string(adminclient.TextKeys), string(adminclient.HexKeys), string(adminclient.Base64Keys))
}

// validate returns a UsageError for an unknown encoding.
func (f *keyFlags) validate() error {
	if err := f.encoding.Validate(); err != nil {
		return cli.Usagef("--key-encoding %w", err)
	}
	return nil
}

// tableFlags holds the flags of the commands that print rows.
type tableFlags struct {
	keyFlags
	format string
	decode decodeConfig
}

func (f *tableFlags) add(cmd *cobra.Command) {
	f.keyFlags.add(cmd)
	cmd.Flags().StringVar(&f.format, "format", "", "print each row with this `template`")
	f.decode.addFlags(cmd.Flags())
}

// rowPrinter returns a function that prints rows as consume prints records with --json or --format,
// and otherwise as the lines that text returns.
func (a *app) rowPrinter(topic, format string, shapes adminclient.Shapes, d *recordDecoder, text func(*kgo.Record) string) (func([]tableapi.Row) error, error) {
	write := func(w *bufio.Writer, r *kgo.Record) error {
		_, err := fmt.Fprintln(w, text(r))
		return err
	}
	if a.Json || format != "" {
		var err error
		write, err = a.recordWriter(&consumeConfig{output: "raw", format: format}, d)
		if err != nil {
			return nil, err
		}
	}
	d.shapes[topic] = shapes
	out := bufio.NewWriterSize(a.Stdout, 64<<10)
	return func(rows []tableapi.Row) error {
		for _, row := range rows {
			if err := write(out, rowRecord(topic, row)); err != nil {
				return fmt.Errorf("printing: %w", err)
			}
		}
		if err := out.Flush(); err != nil {
			return fmt.Errorf("printing: %w", err)
		}
		return nil
	}, nil
}

func rowRecord(topic string, row tableapi.Row) *kgo.Record {
	r := &kgo.Record{Topic: topic, Partition: row.Partition, Offset: int64(row.Offset), Timestamp: time.UnixMilli(row.Timestamp), Key: row.Key, Value: row.Value}
	for key, value := range row.AllHeaders() {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: string(key), Value: value})
	}
	return r
}

// withTable connects and calls f with a reader of the topic, and its shapes. The key shape is zero unless the encoding uses it.
func (a *app) withTable(ctx context.Context, topic string, flags *keyFlags, f func(*adminclient.Table, adminclient.Shapes) error) error {
	client, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	table := adminclient.NewTable(client, topic, a.client.timeout)
	shapes, err := table.Shapes(ctx)
	if err == nil {
		a.warnOfTotals(shapes)
		shapes.Key = flags.encoding.Keys(shapes.Key).Shape
		err = f(table, shapes)
	}
	return explainTableError(topic, err)
}

// explainTableError adds the topic and advice to an error, which may be nil.
func explainTableError(topic string, err error) error {
	_, isUsage := errors.AsType[*cli.UsageError](err)
	if isUsage {
		return err
	}
	err = annotate(err, "", "topic %q", topic)
	switch {
	case errors.Is(err, adminclient.ErrNotTable):
		return cli.Hintf(err, `a table has cleanup.policy=compact and leat.table=true; "leat consume" reads any topic`)
	case errors.Is(err, adminclient.ErrNoTables):
		return cli.Hintf(err, `"leat consume --exit-at-end" reads the topic's records from any broker`)
	case errors.Is(err, kerr.ThrottlingQuotaExceeded):
		return cli.Hintf(err, `increase --timeout to wait longer; "leat quota list" shows the quotas`)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, kerr.RequestTimedOut):
		return cli.Hintf(err, "increase --timeout to wait longer")
	}
	return err
}

// errNoRow makes the program exit with exitNoRow.
var errNoRow = errors.New("no row")

func (a *app) tableGetCommand() *cobra.Command {
	var flags tableFlags
	cmd := &cobra.Command{
		Use:   "get TABLE KEY",
		Short: "Print the value of a key",
		Long: "Get prints the current value of a key. If the table has no such row, the exit status is 3.\n\n" +
			keyHelp + "\n\n" +
			"--format accepts these placeholders: " + formatHelp,
		Example: "  leat table get accounts alice\n" +
			"  leat table get visits /home,2026-01-31T12:00:00Z\n" +
			"  leat table get accounts 000000000000002a --key-encoding hex --json\n" +
			"  leat table get images logo --format %v > logo.png",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeTopic,
	}
	flags.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begin(cmd) // runE would drop a key that equals the table's name
		return a.tableGet(cmd.Context(), args[0], args[1], &flags)
	}
	return cmd
}

func (a *app) tableGet(ctx context.Context, topic, keyText string, flags *tableFlags) error {
	if err := flags.validate(); err != nil {
		return err
	}
	decoder, release, err := a.newRecordDecoder(ctx, flags.decode)
	if err != nil {
		return err
	}
	defer release()
	return a.withTable(ctx, topic, &flags.keyFlags, func(table *adminclient.Table, shapes adminclient.Shapes) error {
		keys := flags.encoding.Keys(shapes.Key)
		key, err := keys.Key(keyText)
		if err != nil && shapes.HasStreams() {
			return cli.Hintf(cli.Usagef("key %q %w", keyText, err), `the topic has event streams; "leat stream read" prints the events of a key`)
		}
		if err != nil {
			return cli.Usagef("key %q %w", keyText, err)
		}
		printRows, err := a.rowPrinter(topic, flags.format, shapes, decoder, func(r *kgo.Record) string {
			value := string(decoder.text(r).Value)
			if isTerminal(a.Stdout) {
				return cli.Escape(value, "\n\t")
			}
			return value
		})
		if err != nil {
			return err
		}
		ctx, cancel := a.withTimeout(ctx) // unlike a scan, a get does not wait out a longer throttle
		defer cancel()
		row, err := table.Find(ctx, keys, keyText, key)
		if err != nil {
			return err
		}
		if row == nil {
			return fmt.Errorf("%w with the key %q", errNoRow, keyText)
		}
		return printRows([]tableapi.Row{*row})
	})
}

// scanConfig holds the flags of table scan.
type scanConfig struct {
	tableFlags
	prefix, from, to string
	reverse          bool
	limit            int64
}

// tableScanCommand returns the command "leat table scan".
//
// scan prints a key or value as a quoted Go string if it has control characters or is not UTF-8. A row
// that exists throughout the scan is printed exactly once. To resume a failed scan, pass the last
// printed key as --from, which prints that row again. To resume a --reverse scan, pass the last printed
// key as --to instead.
func (a *app) tableScanCommand() *cobra.Command {
	var c scanConfig
	cmd := &cobra.Command{
		Use:   "scan TABLE",
		Short: "Print rows in key order",
		Long: "Scan prints the key and the value of each row, separated by a tab, in the order of the keys' bytes.\n" +
			"It reads the rows in pages, each from a separate snapshot.\n\n" +
			keyHelp + "\n--prefix, --from and --to also accept the leading fields of a key.\n\n" +
			"--format accepts these placeholders: " + formatHelp,
		Example: "  leat table scan accounts --limit 20\n" +
			"  leat table scan orders --prefix alice/ --reverse --limit 1\n" +
			"  leat table scan readings --from 2026-01-01 --to 2026-02-01 --json",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeTopic,
	}
	c.add(cmd)
	f := cmd.Flags()
	f.StringVar(&c.prefix, "prefix", "", "only keys that start with this `prefix`")
	f.StringVar(&c.from, "from", "", "only this `key` and higher ones")
	f.StringVar(&c.to, "to", "", "only keys below this `key`")
	f.BoolVar(&c.reverse, "reverse", false, "print the highest key first")
	f.Int64VarP(&c.limit, "limit", "n", 0, "exit after this many `rows`")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error { return a.tableScan(ctx, args[0], &c) })
	return cmd
}

func (a *app) tableScan(ctx context.Context, topic string, c *scanConfig) error {
	if err := c.validate(); err != nil {
		return err
	}
	if c.limit < 0 {
		return cli.Usagef("--limit must not be negative")
	}
	decoder, release, err := a.newRecordDecoder(ctx, c.decode)
	if err != nil {
		return err
	}
	defer release()
	return a.withTable(ctx, topic, &c.keyFlags, func(table *adminclient.Table, shapes adminclient.Shapes) error {
		keys := c.encoding.Keys(shapes.Key)
		selected, err := c.keyRange(keys)
		if err != nil {
			return err
		}
		printRows, err := a.rowPrinter(topic, c.format, shapes, decoder, func(r *kgo.Record) string {
			text := decoder.text(r)
			key := string(text.Key)
			if !keys.IsText() {
				key = keys.Format(r.Key)
			}
			return cli.Printable(key) + "\t" + cli.Printable(string(text.Value))
		})
		if err != nil {
			return err
		}
		return table.Scan(ctx, selected, c.limit, printRows)
	})
}

// keyRange returns the keys that satisfy --prefix, --from and --to together, or a UsageError.
func (c *scanConfig) keyRange(syntax adminclient.Keys) (tableapi.Range, error) {
	bound := func(flag, text string, parse func(string) ([]byte, error)) ([]byte, error) {
		key, err := parse(text)
		if err != nil {
			return nil, cli.Usagef("%s %q %w", flag, text, err)
		}
		return key, nil
	}
	prefix, prefixErr := bound("--prefix", c.prefix, syntax.Prefix)
	from, fromErr := bound("--from", c.from, syntax.Bound)
	to, toErr := bound("--to", c.to, syntax.Bound)
	if err := cmp.Or(prefixErr, fromErr, toErr); err != nil {
		return tableapi.Range{}, err
	}
	if len(to) > 0 && bytes.Compare(from, to) > 0 {
		return tableapi.Range{}, cli.Usagef("--from must not be above --to, even with --reverse")
	}
	if syntax.Shape.String() == keyshape.JSON && (c.from != "" || c.to != "" || c.reverse) {
		return tableapi.Range{}, cli.Usagef("--from, --to and --reverse need ordered keys, but the table's are JSON; to compare their text, set --key-encoding text")
	}
	if len(from) > 0 && !bytes.HasPrefix(from, prefix) || len(to) > 0 && !bytes.HasPrefix(to, prefix) {
		return tableapi.Range{}, cli.Usagef("--from and --to must start with --prefix")
	}
	keys := leat.Prefix(prefix)
	if bytes.Compare(from, keys.From) > 0 {
		keys.From = from
	}
	if len(to) > 0 && (keys.To == nil || bytes.Compare(to, keys.To) < 0) {
		keys.To = to
	}
	return tableapi.Range{From: keys.From, To: keys.To, Reverse: c.reverse}, nil
}
