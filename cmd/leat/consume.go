package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/decodebudget"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

// consumeConfig holds the flags of consume.
type consumeConfig struct {
	topics     []string
	partitions []int32
	offset     string
	since      string
	group      string
	key        *string // nil for all keys
	count      int64
	exitAtEnd  bool
	follow     bool
	committed  bool
	output     string
	format     string
	decode     decodeConfig

	batchBytesMax settings.ByteSize
}

func (a *app) consumeCommand() *cobra.Command {
	var c consumeConfig
	var key string
	cmd := &cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Print the records of topics",
		Long: "Consume prints committed records from the earliest offset and follows new records until it is interrupted.\n" +
			"With --group it joins a consumer group, resumes from the committed offsets, and commits the\n" +
			"records that it has printed.\n\n" + shapeHelp + "\n\n" +
			"--format accepts these placeholders: " + formatHelp,
		Example: "  leat consume orders --offset -10\n" +
			"  leat consume orders --since 10m --format '%T %p/%o %k: %v\\n'\n" +
			"  leat consume orders --key order-12 --exit-at-end\n" +
			"  leat consume orders --json --exit-at-end | jq -r .key\n" +
			"  leat consume orders --schema-registry http://localhost:8081\n" +
			"  leat consume orders --group audit --count 100",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	f := cmd.Flags()
	f.Int32SliceVarP(&c.partitions, "partition", "p", nil, "consume only these `partitions`")
	f.StringVarP(&c.offset, "offset", "o", "", "start `position`: earliest, latest, an offset, or -N for the last N offsets of each partition (default earliest)")
	f.StringVar(&c.since, "since", "", "start at this `time`: a duration ago, such as 10m, or RFC 3339")
	f.StringVarP(&c.group, "group", "g", "", "join this consumer `group`; --offset and --since then apply to partitions without a committed offset")
	f.StringVarP(&key, "key", "k", "", "print only the records with exactly this `key`")
	f.Int64VarP(&c.count, "count", "n", 0, "exit after this many `records`")
	f.BoolVarP(&c.exitAtEnd, "exit-at-end", "e", false, "exit once all records that existed at startup are printed; exit with 1 if any cannot be read")
	f.BoolVarP(&c.follow, "follow", "f", false, "wait for new records; the default without --exit-at-end")
	f.BoolVar(&c.committed, "read-committed", true, "skip records of open or aborted transactions; --read-committed=false prints those of Kafka clients too")
	f.StringVar(&c.output, "output", "raw", "raw (each value and a newline) or json (same as --json)")
	f.StringVar(&c.format, "format", "", "print each record with this `template`")
	c.decode.addFlags(f)
	decodebudget.AddFlag(f, &c.batchBytesMax)
	completeWords(cmd, "offset", "earliest", "latest")
	completeWords(cmd, "output", "raw", "json")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) error {
		c.topics = args
		if f.Changed("key") {
			c.key = &key
		}
		return a.consume(ctx, &c)
	})
	return cmd
}

// recordWriter returns the function that prints a record in the selected format, or a UsageError.
func (a *app) recordWriter(c *consumeConfig, d *recordDecoder) (func(*bufio.Writer, *kgo.Record) error, error) {
	switch {
	case c.output != "raw" && c.output != "json":
		return nil, cli.Usagef("--output %q must be raw or json; --format takes a template", c.output)
	case c.format != "" && (a.Json || c.output == "json"):
		return nil, cli.Usagef("--format and JSON output are mutually exclusive")
	case a.Json || c.output == "json":
		return func(w *bufio.Writer, r *kgo.Record) error {
			key, value := d.parts(r)
			keyText, valueText := d.shapes.texts(shapeTopic(r), r.Key, r.Value)
			return recordjson.WriteRow(w, r, key, value, keyText, valueText)
		}, nil
	case c.format != "":
		f, err := parseFormat(c.format)
		if err != nil {
			return nil, cli.Usagef("--format %w", err)
		}
		return func(w *bufio.Writer, r *kgo.Record) error {
			_, err := w.Write(f.appendTo(w.AvailableBuffer(), new(d.text(r))))
			return err
		}, nil
	}
	return func(w *bufio.Writer, r *kgo.Record) error {
		_, _ = w.Write(d.text(r).Value) // w keeps the error
		return w.WriteByte('\n')
	}, nil
}

func (a *app) consume(ctx context.Context, c *consumeConfig) error {
	decoder, release, err := a.newRecordDecoder(ctx, c.decode)
	if err != nil {
		return err
	}
	defer release()
	write, err := a.recordWriter(c, decoder)
	if err != nil {
		return err
	}
	begin, err := parseStart(c.offset, c.since, time.Now())
	switch {
	case err != nil:
		return err
	case c.exitAtEnd && c.follow:
		return cli.Usagef("--exit-at-end and --follow are mutually exclusive")
	case c.count < 0:
		return cli.Usagef("--count must not be negative")
	case c.group != "" && len(c.partitions) > 0:
		return cli.Usagef("--group and --partition are mutually exclusive: the group assigns partitions")
	case c.group != "" && c.key != nil:
		return cli.Usagef("--group and --key are mutually exclusive: the group would commit records that it has not printed")
	}
	if err := a.attach(ctx); err != nil {
		return err
	}
	c.exitAtEnd = c.exitAtEnd || a.dir.stopped != nil // no record can arrive while this process has the lock
	total := int64(-1)
	if c.count > 0 {
		total = c.count
	}
	p := &recordPrinter{config: c, write: write, shapes: decoder.shapes, out: bufio.NewWriterSize(a.Stdout, 64<<10), bar: a.progress(total, "records", a.Stdout), isRead: watchReader(a.Stdout),
		budget: decodebudget.New(c.batchBytesMax), timeout: a.client.timeout, stopped: a.dir.stopped != nil, waits: a.waits}
	defer p.bar.end()
	p.needed = make(neededTombstones)
	ctx = kgo.PreCommitFnContext(ctx, p.needed.addMetadata)
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	p.starts = &groupStarts{group: c.group, fail: fail}
	life, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	client, err := a.consumeClient(ctx, c, begin, p, kgo.WithContext(life))
	if err != nil || client == nil {
		return err
	}
	defer func() {
		fail(nil)                                              // ends a commit of p.starts
		defer time.AfterFunc(a.client.timeout, abandon).Stop() // leaving a group waits for a join in progress
		client.CloseAllowingRebalance()
	}()
	p.selects = func(r *kgo.Record) (bool, error) {
		if len(p.shapes) < adminclient.ShapesMax {
			if err := a.loadShapes(life, client, p.shapes, shapeTopic(r)); err != nil {
				return false, err
			}
		}
		return c.key == nil || decoder.hasKey(r, *c.key), nil
	}
	if err = p.run(ctx, client); errors.Is(err, context.Canceled) && ctx.Err() != nil {
		err = errInterrupted // app.run would replace the whole message, with a failed commit
	}
	if cause := context.Cause(ctx); errors.Is(cause, errStartNotCommitted) {
		err = cause
	}
	if c.group != "" {
		within, cancel := a.withTimeout(context.WithoutCancel(ctx))
		defer cancel()
		if cerr := client.CommitMarkedOffsets(within); cerr != nil {
			err = errors.Join(err, fmt.Errorf("committing offsets of group %q: %w", c.group, cerr))
		}
	}
	return err
}

// consumeClient returns a client configured by c, or nil if there is nothing to consume. With
// --exit-at-end it sets the end offsets in p.
func (a *app) consumeClient(ctx context.Context, c *consumeConfig, begin start, p *recordPrinter, opts ...kgo.Opt) (*kgo.Client, error) {
	client, err := a.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	chosen, err := choosePartitions(within, kadm.NewClient(client), c.topics, c.partitions)
	if err != nil {
		return nil, err
	}
	if err := a.loadShapes(within, client, p.shapes, c.topics...); err != nil {
		return nil, err
	}
	narrowed, err := c.narrowToKey(chosen, p.shapes)
	if err != nil {
		return nil, err
	}
	if err := p.needed.checkNoGap(within, client, c.group, begin, chosen); err != nil {
		return nil, err
	}
	opts = append(append(opts, p.budget.Options()...),
		kgo.KeepControlRecords(), // they advance the read position
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ConsumeStartOffset(begin.clientOffset()),
		kgo.ConsumeResetOffset(begin.resetOffset()),
	)
	if c.committed {
		opts = append(opts, kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	}
	if c.exitAtEnd || c.group != "" {
		opts = append(opts, kgo.ConsumeResetOffset(kgo.NoResetOffset())) // a reset would skip deleted records silently
		left, err := begin.resolve(within, client, chosen)
		if err != nil {
			return nil, err
		}
		if c.group != "" {
			p.starts.offsets, err = left.from(within, client, c.group)
			if err != nil {
				return nil, err
			}
		}
		left.dropEmpty()
		if c.exitAtEnd {
			p.left = left
		}
		if c.exitAtEnd && len(left) == 0 && !p.starts.isPending() {
			return nil, nil // there is nothing to read or to commit
		}
	}
	if follows := !c.exitAtEnd && c.group == ""; follows && begin.kind == fromTime {
		// The client looks the time up by itself, as any Kafka client does, and so may start at a marker before older records.
		p.since, err = begin.resolve(within, client, chosen)
		if err != nil {
			return nil, err
		}
	}
	switch {
	case c.group != "":
		opts = append(opts, kgo.ConsumerGroup(c.group), kgo.ConsumeTopics(c.topics...), kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll())
		opts = append(opts, p.starts.options(ctx)...)
	case c.exitAtEnd:
		opts = append(opts, kgo.ConsumePartitions(p.left.clientOffsets()))
	case len(c.partitions) > 0 || narrowed:
		at := make(map[string]map[int32]kgo.Offset)
		for topic, partitions := range chosen {
			at[topic] = make(map[int32]kgo.Offset)
			for _, n := range partitions {
				at[topic][n] = begin.clientOffset()
			}
		}
		opts = append(opts, kgo.ConsumePartitions(at))
	default:
		opts = append(opts, kgo.ConsumeTopics(c.topics...)) // includes partitions that are added later
	}
	return a.connect(ctx, opts...)
}

// narrowToKey validates --key. If it is known for every topic which partition has the key, it reduces chosen to those.
func (c *consumeConfig) narrowToKey(chosen map[string][]int32, shapes topicShapes) (narrowed bool, _ error) {
	if c.key == nil {
		return false, nil
	}
	known := make(map[string][]int32)
	for topic, partitions := range chosen {
		if n, ok := shapes[topic].KeyPartition(*c.key, len(partitions)); ok {
			known[topic] = []int32{n}
		}
	}
	decodes := c.decode != decodeConfig{} // the bytes of a decoded key are unknown
	if len(known) < len(chosen) || len(c.partitions) > 0 || decodes {
		return false, shapes.checkKey(*c.key)
	}
	maps.Copy(chosen, known)
	return true, nil
}

// choosePartitions returns the chosen partitions of each topic, or all if chosen is empty. A
// missing partition is an error.
func choosePartitions(ctx context.Context, adm *kadm.Client, topics []string, chosen []int32) (map[string][]int32, error) {
	details, err := adm.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, err
	}
	found, err := topicsOf(details, topics)
	if err != nil {
		return nil, err
	}
	out := make(map[string][]int32)
	for _, d := range found {
		out[d.Topic] = chosen
		if len(chosen) == 0 {
			out[d.Topic] = d.Partitions.Numbers()
		}
		for _, n := range chosen {
			if _, ok := d.Partitions[n]; !ok {
				return nil, fmt.Errorf("topic %q has no partition %d: it has %d", d.Topic, n, len(d.Partitions))
			}
		}
	}
	return out, nil
}

// recordPrinter prints the records that a client consumes. It is not safe for concurrent use.
type recordPrinter struct {
	config  *consumeConfig
	write   func(*bufio.Writer, *kgo.Record) error
	selects func(*kgo.Record) (bool, error) // whether to print a record; nil selects all
	shapes  topicShapes                     // those that selects and write use
	out     *bufio.Writer
	bar     *progress
	budget  *decodebudget.Budget
	waits   *waiting.Reporter
	timeout time.Duration // how long a partition may stall before its end
	stopped bool          // the Log is stopped, so no other leader will resolve a storage error

	// isRead reports whether stdout still has a reader. If it is nil, a reader is assumed.
	isRead func() bool

	left    spans // offsets to read before exiting; nil means follow forever
	since   spans // where --since starts, if the client may start earlier
	needed  neededTombstones
	starts  *groupStarts
	printed int64
}

// run prints until the requested records are printed or ctx is done. Cancellation is an error only with --exit-at-end.
func (p *recordPrinter) run(ctx context.Context, client *kgo.Client) error {
	checked := time.Now()
	for {
		fetches := p.poll(ctx, client)
		p.budget.Release(fetches)
		if p.isRead != nil && !p.isRead() {
			return syscall.EPIPE
		}
		var done bool
		var err error
		var printed []*kgo.Record
		for records := fetches.RecordIter(); !records.Done() && !done && err == nil; {
			r := records.Next()
			if p.left.isPastEnd(r) {
				continue // neither printed nor committed
			}
			isEarly := r.Offset < p.since[r.Topic][r.Partition].from
			selected := !r.Attrs.IsControl() && !isEarly
			if selected && p.selects != nil {
				selected, err = p.selects(r)
			}
			if err != nil { // the record is not committed
				break
			}
			if selected {
				r.Timestamp = storedTimestamp(r.Timestamp)
				err = p.write(p.out, r)
				p.printed++
				p.bar.add(1)
			}
			p.left.read(r)
			if p.config.group != "" {
				printed = append(printed, r)
			}
			done = (p.config.count > 0 && p.printed == p.config.count) || (p.left != nil && len(p.left) == 0)
		}
		if err = errors.Join(err, p.out.Flush()); err != nil {
			return fmt.Errorf("printing: %w", err)
		}
		if p.config.group != "" {
			client.MarkCommitRecords(printed...)
			client.AllowRebalance()
		}
		if !done && p.left != nil && ctx.Err() != nil {
			return ctx.Err()
		}
		if done || ctx.Err() != nil {
			return nil
		}
		if err := lossError(fetches); err != nil && (p.left != nil || p.config.group != "") {
			return err
		}
		if err := fetchError(fetches); err != nil {
			return err
		}
		if p.left != nil && time.Since(checked) >= endCheckInterval {
			atEnd, err := p.isAtEnd(ctx, client)
			if err != nil {
				return err
			}
			if atEnd && !p.starts.isPending() {
				return nil
			}
			checked = time.Now()
		}
	}
}

// storedTimestamp undoes an overflow in kgo, which multiplies a record's milliseconds by 10^6 = 5^6 * 2^6. The odd factor
// has an inverse, so only the top six bits are lost. The rest suffices for a producer that has sent microseconds.
func storedTimestamp(decoded time.Time) time.Time {
	if decoded.IsZero() { // the oldest message format has no timestamp
		return decoded
	}
	const inverse = 0x790fb65668c26139 // of 5^6, modulo 2^64
	return time.UnixMilli(int64(uint64(decoded.UnixNano())*inverse) >> 6)
}

// poll waits for records, or until the next check of the remaining offsets and the output pipe is
// due.
func (p *recordPrinter) poll(ctx context.Context, client *kgo.Client) kgo.Fetches {
	if p.left == nil && p.isRead == nil {
		return client.PollFetches(ctx)
	}
	within, cancel := context.WithTimeout(ctx, endCheckInterval)
	defer cancel()
	fetches := client.PollFetches(within)
	if err := within.Err(); err != nil && errors.Is(fetches.Err0(), err) {
		return nil
	}
	return fetches
}

// fetchError returns the first error that the client does not recover from by itself.
func fetchError(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		if errors.Is(e.Err, decodebudget.ErrDeferred) {
			continue // the batch is fetched again
		}
		if _, ok := errors.AsType[*kgo.ErrDataLoss](e.Err); ok {
			continue // the client resumes at the earliest offset
		}
		if session, ok := errors.AsType[*kgo.ErrGroupSession](e.Err); ok && (kerr.IsRetriable(session.Err) || kgo.IsRetryableBrokerErr(session.Err) || isEvicted(session.Err)) {
			continue // the client rejoins, for example after its coordinator has changed or hung
		}
		if e.Topic == "" {
			return e.Err
		}
		return fmt.Errorf("topic %q partition %d: %w", e.Topic, e.Partition, e.Err)
	}
	return nil
}

// isEvicted reports whether the group has dropped this member, as after a session timeout or a restore.
func isEvicted(err error) bool {
	return errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.FencedMemberEpoch)
}

// isPastEnd reports whether a record lies beyond its partition's span.
func (s spans) isPastEnd(r *kgo.Record) bool {
	if s == nil {
		return false
	}
	sp, ok := s[r.Topic][r.Partition]
	return !ok || r.Offset >= sp.to
}

// read advances the partition's span past r.
func (s spans) read(r *kgo.Record) {
	if sp, ok := s[r.Topic][r.Partition]; ok {
		sp.from, sp.moved, sp.emptySince = r.Offset+1, true, time.Time{}
		s.set(r.Topic, r.Partition, sp)
	}
}

// set stores a span, or removes it if it is empty.
func (s spans) set(topic string, partition int32, sp span) {
	if sp.from < sp.to {
		s[topic][partition] = sp
		return
	}
	delete(s[topic], partition)
	if len(s[topic]) == 0 {
		delete(s, topic)
	}
}

// dropEmpty removes the empty spans.
func (s spans) dropEmpty() {
	for topic, partitions := range s {
		for n, sp := range partitions {
			s.set(topic, n, sp)
		}
	}
}

// from starts each span at the group's committed offset. It returns the starts of the spans that have none.
func (s spans) from(ctx context.Context, client *kgo.Client, group string) (uncommitted kadm.Offsets, _ error) {
	commits, err := committed(ctx, client, group)
	if err != nil {
		return nil, err
	}
	for topic, partitions := range s {
		for n, sp := range partitions {
			if o, ok := commits.Lookup(topic, n); ok && o.At >= 0 {
				sp.from = o.At
				partitions[n] = sp
			} else {
				uncommitted.AddOffset(topic, n, sp.from, -1)
			}
		}
	}
	return uncommitted, nil
}

func (s spans) clientOffsets() map[string]map[int32]kgo.Offset {
	out := make(map[string]map[int32]kgo.Offset)
	for topic, partitions := range s {
		out[topic] = make(map[int32]kgo.Offset)
		for n, sp := range partitions {
			out[topic][n] = kgo.NewOffset().At(sp.from)
		}
	}
	return out
}
