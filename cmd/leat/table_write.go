package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

func (a *app) tablePutCommand() *cobra.Command {
	var flags keyFlags
	cmd := &cobra.Command{
		Use:   "put TABLE KEY VALUE",
		Short: "Set the value of a key",
		Long: "Put creates or replaces a row. Unless the values have a shape, it stores the bytes of VALUE, and does not check\n" +
			"that a program can decode them.\n\n" +
			keyHelp,
		Example: "  leat table put accounts alice 100\n" +
			"  leat table put visits /home,2026-01-31T12:00:00Z '{\"count\":7}'",
		Args:              cobra.ExactArgs(3),
		ValidArgsFunction: a.completeTopic,
	}
	flags.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begin(cmd) // runE would drop an argument that equals another
		return a.tableWrite(cmd.Context(), args[0], args[1], []byte(args[2]), &flags)
	}
	return cmd
}

func (a *app) tableDeleteCommand() *cobra.Command {
	var flags keyFlags
	cmd := &cobra.Command{
		Use:               "delete TABLE KEY",
		Short:             "Delete the row of a key",
		Long:              "Delete writes a tombstone for a key. If the table has no such row, the exit status is 3.\n\n" + keyHelp,
		Example:           "  leat table delete accounts alice",
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: a.completeTopic,
	}
	flags.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		a.begin(cmd) // runE would drop a key that equals the table's name
		return a.tableWrite(cmd.Context(), args[0], args[1], nil, &flags)
	}
	return cmd
}

// tableWrite produces the record of a row. A nil value deletes the row.
func (a *app) tableWrite(ctx context.Context, topic, keyText string, value []byte, flags *keyFlags) error {
	if err := flags.validate(); err != nil {
		return err
	}
	client, err := a.connect(ctx, kgo.RecordPartitioner(kgo.StickyKeyPartitioner(nil))) // murmur2, as a table requires
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	// Ask with every encoding: the request also fails for a topic that is not a table.
	table := adminclient.NewTable(client, topic, a.client.timeout)
	shapes, err := table.Shapes(ctx)
	if err != nil {
		return explainTableError(topic, err)
	}
	if shapes.HasStreams() {
		return explainTableError(topic, errOnlyStreams)
	}
	keys := flags.encoding.Keys(shapes.Key)
	key, err := keys.Key(keyText)
	if err != nil {
		return cli.Usagef("key %q %w", keyText, err)
	}
	if err := shapes.Key.Check(key); err != nil && value != nil {
		return cli.Usagef("key %q: %w", keyText, err)
	}
	if value == nil {
		row, err := table.Find(ctx, keys, keyText, key)
		if err == nil && row == nil {
			err = fmt.Errorf("%w with the key %q", errNoRow, keyText)
		}
		if err != nil {
			return explainTableError(topic, err)
		}
		key = append([]byte{}, row.Key...) // nil would be a record without a key
	} else {
		text := string(value)
		value, err = shapes.Value.Key(text)
		if err != nil {
			return cli.Usagef("value %q %w", text, err)
		}
	}
	r := &kgo.Record{Topic: topic, Key: key, Value: value}
	done := make(chan error, 1)
	client.Produce(ctx, r, func(_ *kgo.Record, err error) { done <- err })
	select {
	case err = <-done:
	case <-ctx.Done(): // kgo does not give up a record that it has sent
		err = fmt.Errorf("the row may or may not have changed: %w", ctx.Err())
	}
	if err != nil {
		return explainTableError(topic, adminclient.ExplainProduce(topic, err))
	}
	verb := "stored"
	if value == nil {
		verb = "deleted"
	}
	return a.Print(stored{topic, r.Partition, r.Offset}, func(w io.Writer) { fmt.Fprintf(w, "%s %s in %s\n", verb, cli.Printable(keyText), topic) })
}
