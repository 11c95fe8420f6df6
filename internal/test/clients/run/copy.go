package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

// In these scenarios a group member copies a topic in transactions, or Kafka Streams counts its
// words. The program is killed during a transaction and restarted.
const (
	transactions = "transactions"
	streams      = "streams"

	copyPartitions = 2
	copyRecords    = 1000 // per partition
	copyTimeout    = 3 * time.Minute
)

// copyInput returns the i-th value of each partition. The record's key is the partition number.
func copyInput(i int) string { return fmt.Sprintf("%d %s", i, []string{"even", "odd"}[i%2]) }

// copyOutput returns the expected output by key: a copy of the input, or every successive count of
// each word.
func copyOutput(name string) map[string][]string {
	all := make(map[string][]string)
	for p := range copyPartitions {
		for i := range copyRecords {
			if name == transactions {
				key := fmt.Sprint(p)
				all[key] = append(all[key], copyInput(i))
				continue
			}
			var number, parity string
			fmt.Sscan(copyInput(i), &number, &parity)
			for _, word := range []string{number, parity} {
				all[word] = append(all[word], fmt.Sprint(len(all[word])+1))
			}
		}
	}
	return all
}

// copies runs all transactional scenarios concurrently and returns the results by client.
func copies(ctx context.Context, w *workspace, o options, selected []*client, t *target, env func(*client) []string) [][]result {
	results := make([][]result, len(selected))
	inParallel(len(selected), len(selected), func(i int) {
		c := selected[i]
		results[i] = make([]result, len(c.copies))
		inParallel(len(c.copies), len(c.copies), func(j int) {
			topic := c.name + "-" + c.copies[j]
			state := filepath.Join(filepath.Dir(t.nodes[0].log), topic)
			k := &copyRun{workspace: w, verbose: o.verbose, client: c, scenario: c.copies[j], topic: topic, env: append(env(c), "STATE_DIR="+state)}
			results[i][j] = k.run(ctx, t.bootstrap())
		})
	})
	return results
}

// copyRun runs one transactional program and verifies its output.
type copyRun struct {
	*workspace
	verbose  bool
	client   *client
	scenario string
	topic    string // the input topic; the output topic has the suffix -out
	env      []string
}

func (k *copyRun) run(ctx context.Context, bootstrap string) result {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	began := time.Now()
	r, err := k.killAndRerun(ctx, bootstrap)
	if err != nil {
		r.outcome, r.note = failed, err.Error()
	}
	r.client, r.scenario, r.took = k.client.name, k.scenario, time.Since(began).Truncate(time.Millisecond)
	return r
}

// killAndRerun runs the program, kills it during a transaction, and reruns it until the output is
// complete.
func (k *copyRun) killAndRerun(ctx context.Context, bootstrap string) (result, error) {
	out := k.topic + "-out"
	cl, err := newClient(bootstrap, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConsumeTopics(out), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return result{}, err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	if _, err := admin.CreateTopics(ctx, copyPartitions, -1, nil, k.topic, out); err != nil {
		return result{}, err
	}
	var input []*kgo.Record
	for p := range copyPartitions {
		for i := range copyRecords {
			input = append(input, &kgo.Record{Topic: k.topic, Partition: int32(p), Key: fmt.Append(nil, p), Value: []byte(copyInput(i))})
		}
	}
	if err := cl.ProduceSync(ctx, input...).FirstErr(); err != nil {
		return result{}, err
	}
	if r, err := k.runUntilKilled(ctx); err != nil {
		return r, err
	}
	before, err := admin.FetchOffsets(ctx, k.topic)
	if err != nil {
		return result{}, err
	}
	committed := false
	for _, o := range before[k.topic] {
		committed = committed || o.At > 0
	}
	if !committed {
		return result{}, errors.New("the program had committed nothing when it was killed")
	}

	rerunCtx, stop := context.WithCancel(ctx)
	defer stop()
	var program sync.WaitGroup
	var r result
	program.Go(func() {
		r = (&task{client: k.client, scenarios: []string{k.scenario}, env: k.env}).run(rerunCtx, k.workspace, k.verbose)[0]
		stop()
	})
	want := copyOutput(k.scenario)
	expected := 0
	for _, values := range want {
		expected += len(values)
	}
	got := &reader{cl: cl, values: make(map[string][]string)}
	err = got.read(rerunCtx, func() bool { return got.records >= expected })
	if err == nil && k.scenario == transactions {
		_, err = awaitCommitted(rerunCtx, admin, k.topic, k.topic)
	}
	exitedEarly := rerunCtx.Err() != nil && ctx.Err() == nil
	stop()
	program.Wait()
	if exitedEarly {
		return r, fmt.Errorf("the program exited: %s", r.note)
	}
	if err != nil {
		return r, fmt.Errorf("read %d of %d records: %w", got.records, expected, err)
	}
	r.outcome = passed
	r.note, err = k.check(ctx, bootstrap, got, want)
	return r, err
}

// runUntilKilled runs the program until it blocks on stdin inside a transaction, and then kills it.
func (k *copyRun) runUntilKilled(ctx context.Context) (result, error) {
	input, open, err := os.Pipe()
	if err != nil {
		return result{}, err
	}
	defer func() { _, _ = input.Close(), open.Close() }()
	first, kill := context.WithCancel(ctx)
	defer kill()
	r := (&task{client: k.client, scenarios: []string{k.scenario}, env: k.env, input: input, onProgress: kill}).run(first, k.workspace, k.verbose)[0]
	if first.Err() == nil || ctx.Err() != nil {
		return r, fmt.Errorf("the program was not inside a transaction: %s", r.note)
	}
	return r, nil
}

// check appends an end marker to each output partition and verifies all records before it.
func (k *copyRun) check(ctx context.Context, bootstrap string, got *reader, want map[string][]string) (note string, err error) {
	out := k.topic + "-out"
	var ends []*kgo.Record
	for p := range copyPartitions {
		ends = append(ends, &kgo.Record{Topic: out, Partition: int32(p), Value: []byte("end")})
	}
	if err := got.cl.ProduceSync(ctx, ends...).FirstErr(); err != nil {
		return "", err
	}
	if err := got.read(ctx, got.atEnd); err != nil {
		return "", err
	}
	for key, values := range want {
		if err := scenario.SameValues(got.values[key], values); err != nil {
			return "", fmt.Errorf("key %s: %w", key, err)
		}
	}
	if len(got.values) != len(want) {
		return "", fmt.Errorf("%d keys, want %d", len(got.values), len(want))
	}
	cl, err := newClient(bootstrap, kgo.ConsumeTopics(out))
	if err != nil {
		return "", err
	}
	defer cl.Close()
	all := &reader{cl: cl, values: make(map[string][]string)}
	if err := all.read(ctx, all.atEnd); err != nil {
		return "", err
	}
	aborted := all.records - got.records
	if aborted == 0 && k.scenario == transactions {
		return "", errors.New("no record was aborted")
	}
	return fmt.Sprintf("%d records, and %d aborted", got.records, aborted), nil
}

// reader consumes the output topic.
type reader struct {
	cl      *kgo.Client
	values  map[string][]string // by key
	records int
	ends    int
}

func (r *reader) atEnd() bool { return r.ends == copyPartitions }

// read polls until enough returns true.
func (r *reader) read(ctx context.Context, done func() bool) error {
	for !done() {
		fetches := r.cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for k := range fetches.RecordsAll() {
			if string(k.Value) == "end" {
				r.ends++
				continue
			}
			r.records++
			r.values[string(k.Key)] = append(r.values[string(k.Key)], string(k.Value))
		}
	}
	return nil
}
