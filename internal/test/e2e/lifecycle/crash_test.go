package lifecycle

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/internal/test/testenv"
)

var (
	crashRounds = flag.Int("leat.crash-rounds", 60, "kills of TestKill")
	crashSeed   = flag.Uint64("leat.crash-seed", 0, "seed of TestKill; default LEAT_SEED")
)

const (
	crashTopic   = "acked"
	crashTrimmed = "trimmed"
	crashBegin   = "BEGIN" // printed by the child when it starts working
)

// TestKill sends SIGKILL to a process while it produces, trims, compacts, checkpoints, creates and
// deletes topics, and opens or closes its Log. After each kill, every acknowledged record must be
// at its offset, with no duplicates.
func TestKill(t *testing.T) {
	testenv.SoakOnly(t, "kills processes")
	t.Parallel()
	seed := cmp.Or(*crashSeed, testenv.Seed())
	t.Logf("replay with LEAT_SOAK=1 and -leat.crash-seed=%d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	dir := filepath.Join(t.TempDir(), "log")
	acked := newAckedRecords()
	for run := range *crashRounds {
		// The delay ranges from before Open to the middle of the workload.
		after := time.Duration(rng.Int64N(int64(160 * time.Millisecond)))
		runAndKill(t, dir, run, rng.Uint64(), after, acked)
		acked.verify(t, dir)
		if t.Failed() {
			t.Fatalf("after run %d, killed %v after its start", run, after)
		}
	}
	n := 0
	for _, at := range acked.at {
		n += len(at)
	}
	require.Positive(t, n, "no run came to an acknowledgement")
	t.Logf("%d acknowledged records survived %d kills", n, *crashRounds)
}

// runAndKill starts the child, records the acknowledgements that it prints, and kills it.
func runAndKill(t *testing.T, dir string, run int, seed uint64, after time.Duration, acked *ackedRecords) {
	child := procs.StartTest(t, "TestKillChild", dir, fmt.Sprintf("%d/%d", run, seed))
	for line := range child.Lines() {
		if line == crashBegin {
			kill := time.AfterFunc(after, func() { _ = child.Kill() }) // Wait reports an earlier exit
			t.Cleanup(func() { kill.Stop() })
		}
		if bad, ok := strings.CutPrefix(line, "BAD "); ok {
			t.Errorf("the child says: %s", bad)
		}
		acked.add(t, line)
	}
	var exit *exec.ExitError
	err := child.Wait(t.Context())
	require.True(t, errors.As(err, &exit) && exit.ExitCode() == -1, "the child was to be killed, it ended with %v", err)
}

// ackedRecords holds the writes that were acknowledged to the children.
type ackedRecords struct {
	at       map[leat.TopicPartition]map[leat.Offset]string // ids
	logStart map[leat.TopicPartition]leat.Offset            // acknowledged DeleteRecords
}

func newAckedRecords() *ackedRecords {
	return &ackedRecords{at: map[leat.TopicPartition]map[leat.Offset]string{}, logStart: map[leat.TopicPartition]leat.Offset{}}
}

// add parses a child's line "ACK topic partition offset id" or "TRIM topic partition offset".
func (a *ackedRecords) add(t *testing.T, line string) {
	f := strings.Fields(line)
	if len(f) < 4 || (f[0] != "ACK" && f[0] != "TRIM") {
		return
	}
	partition, err := strconv.Atoi(f[2])
	require.NoError(t, err, line)
	offset, err := strconv.ParseInt(f[3], 10, 64)
	require.NoError(t, err, line)
	tp := leat.TopicPartition{Topic: f[1], Partition: int32(partition)}
	if f[0] == "TRIM" {
		a.logStart[tp] = max(a.logStart[tp], leat.Offset(offset))
		return
	}
	if a.at[tp] == nil {
		a.at[tp] = map[leat.Offset]string{}
	}
	if before, ok := a.at[tp][leat.Offset(offset)]; ok {
		t.Errorf("%v: offset %d was given to %s and to %s", tp, offset, before, f[4])
	}
	a.at[tp][leat.Offset(offset)] = f[4]
}

// verify opens the Log and checks it against the acknowledged writes.
func (a *ackedRecords) verify(t *testing.T, dir string) {
	ctx := t.Context()
	l, err := leat.Open(ctx, leat.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	for tp, want := range a.at {
		seen := map[string]leat.Offset{}
		topic, err := l.Topic(ctx, tp.Topic)
		require.NoError(t, err)
		p, err := topic.Partition(tp.Partition)
		require.NoError(t, err)
		info, err := p.Info(ctx)
		require.NoError(t, err)
		if info.LogStart < a.logStart[tp] {
			t.Errorf("%v: the log starts at %d, DeleteRecords up to %d was acknowledged", tp, info.LogStart, a.logStart[tp])
		}
		c, err := l.NewConsumer(leat.Assign(tp.Topic, tp.Partition), leat.StartAt(leat.Earliest), leat.WithMaxPollRecords(10000))
		require.NoError(t, err)
		next := info.LogStart
		for next < info.HighWatermark {
			rs, err := c.Poll(ctx, 0)
			require.NoError(t, err)
			for _, r := range rs {
				if r.Offset != next {
					t.Errorf("%v: offset %d follows %d", tp, r.Offset, next-1)
				}
				next = r.Offset + 1
				id, err := crashID(r.Value)
				if err != nil {
					t.Errorf("%v: offset %d: %v", tp, r.Offset, err)
				}
				if before, ok := seen[id]; ok {
					t.Errorf("%v: %s is at %d and at %d", tp, id, before, r.Offset)
				}
				seen[id] = r.Offset
				if w, ok := want[r.Offset]; ok && w != id {
					t.Errorf("%v: offset %d holds %s, acknowledged was %s", tp, r.Offset, id, w)
				}
			}
		}
		require.NoError(t, c.Close())
		for o, id := range want {
			if at, ok := seen[id]; o >= info.LogStart && (!ok || at != o) {
				t.Errorf("%v: %s was acknowledged at %d and is gone (log [%d, %d))", tp, id, o, info.LogStart, info.HighWatermark)
			}
		}
	}
}

// crashValue returns a value that contains its ID and a checksum.
func crashValue(id string, size int) []byte {
	sum := sha256.Sum256([]byte(id))
	return append([]byte(id+" "+hex.EncodeToString(sum[:8])+" "), bytes.Repeat(sum[:1], size)...)
}

func crashID(value []byte) (string, error) {
	f := bytes.SplitN(value, []byte(" "), 3)
	if len(f) != 3 || !bytes.Equal(value, crashValue(string(f[0]), len(f[2]))) {
		return "", fmt.Errorf("the value is not what was produced: %.40q", value)
	}
	return string(f[0]), nil
}

// TestKillChild is the process that TestKill kills.
func TestKillChild(t *testing.T) {
	args := procs.TestArgs(t)
	var run int
	var seed uint64
	_, err := fmt.Sscanf(args[1], "%d/%d", &run, &seed)
	require.NoError(t, err)
	rng := rand.New(rand.NewPCG(seed, 1))
	c := &crashChild{dir: args[0], id: fmt.Sprintf("r%d", run)}
	c.say(crashBegin)
	for { // until killed
		c.live(rng, time.Duration(10+rng.IntN(60))*time.Millisecond)
	}
}

type crashChild struct {
	dir   string
	id    string
	store *store.Store // of the open Log

	mu sync.Mutex // guards standard output and next
	n  int
}

func (c *crashChild) say(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Printf(format+"\n", args...)
}

func (c *crashChild) bad(err error) {
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		c.say("BAD %v", strings.ReplaceAll(err.Error(), "\n", " "))
	}
}

func (c *crashChild) nextID() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n++
	return fmt.Sprintf("%s-%d", c.id, c.n)
}

func (c *crashChild) ack(m leat.RecordMetadata, id string) {
	c.say("ACK %s %d %d %s", m.Topic, m.Partition, m.Offset, id)
}

// live opens the Log, runs all workloads concurrently, and closes it.
func (c *crashChild) live(rng *rand.Rand, d time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	defer cancel()
	// Use small memtables, so that kills also hit flushes and compactions.
	l, err := leat.Open(context.Background(), seam.With(leat.Config{Dir: c.dir, MemTableBytes: 1 << 20}, seam.Machine{StoreOpened: func(s *store.Store) { c.store = s }}))
	if err != nil {
		c.bad(err)
		return
	}
	defer func() { c.bad(l.Close()) }()
	for _, name := range []string{crashTopic, crashTrimmed} {
		if _, err := l.CreateTopic(context.Background(), name, leat.TopicConfig{Partitions: 3}); err != nil && !errors.Is(err, leat.ErrTopicExists) {
			c.bad(err)
		}
	}
	var wg sync.WaitGroup
	seeds := [3]uint64{rng.Uint64(), rng.Uint64(), rng.Uint64()}
	wg.Go(func() { c.produceSync(ctx, l, rand.New(rand.NewPCG(seeds[0], 0))) })
	wg.Go(func() { c.produceAsync(ctx, l, rand.New(rand.NewPCG(seeds[1], 0))) })
	wg.Go(func() { c.change(ctx, l, rand.New(rand.NewPCG(seeds[2], 0))) })
	wg.Wait()
}

func (c *crashChild) produceSync(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	p, err := l.NewProducer()
	if err != nil {
		c.bad(err)
		return
	}
	for ctx.Err() == nil {
		ids := make([]string, 1+rng.IntN(4))
		rs := make([]leat.Record, len(ids))
		for i := range rs {
			ids[i] = c.nextID()
			topic := crashTopic
			if rng.IntN(4) == 0 {
				topic = crashTrimmed
			}
			rs[i] = leat.Record{Topic: topic, Key: []byte(ids[i]), Value: crashValue(ids[i], rng.IntN(300))}
		}
		ms, err := p.ProduceSync(context.Background(), rs...)
		c.bad(err)
		for i, m := range ms {
			c.ack(m, ids[i])
		}
	}
	c.bad(p.Close())
}

func (c *crashChild) produceAsync(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	codecs := []leat.Compression{leat.Uncompressed, leat.LZ4, leat.Zstd, leat.Snappy, leat.Gzip}
	p, err := l.NewProducer(leat.WithCompression(codecs[rng.IntN(len(codecs))]), leat.WithBatchBytes(16<<10), leat.WithBufferBytes(128<<10))
	if err != nil {
		c.bad(err)
		return
	}
	for ctx.Err() == nil {
		id := c.nextID()
		p.Produce(ctx, leat.Record{Topic: crashTopic, Value: crashValue(id, rng.IntN(2000))}, func(m leat.RecordMetadata, err error) {
			if err == nil {
				c.ack(m, id)
			} else {
				c.bad(err)
			}
		})
	}
	c.bad(p.Close())
}

// change runs every kind of write other than producing.
func (c *crashChild) change(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	for ctx.Err() == nil {
		switch rng.IntN(4) {
		case 0:
			topic, err := l.Topic(ctx, crashTrimmed)
			if err != nil {
				c.bad(err)
				continue
			}
			p, err := topic.Partition(int32(rng.IntN(3)))
			if err != nil {
				c.bad(err)
				continue
			}
			info, err := p.Info(ctx)
			if err != nil {
				c.bad(err)
				continue
			}
			to := info.LogStart + leat.Offset(rng.Int64N(int64(info.HighWatermark-info.LogStart)+1))
			if err := p.DeleteRecords(ctx, to); err != nil {
				c.bad(err)
				continue
			}
			c.say("TRIM %s %d %d", crashTrimmed, p.Number(), to)
		case 1:
			name := "scratch-" + c.nextID()
			if _, err := l.CreateTopic(ctx, name, leat.TopicConfig{Partitions: 2}); err != nil {
				c.bad(err)
				continue
			}
			c.bad(l.DeleteTopic(ctx, name))
		case 2:
			dir := filepath.Join(filepath.Dir(c.dir), fmt.Sprintf("copy-%s-%d", c.id, rng.Uint64()))
			c.bad(l.Checkpoint(ctx, dir))
			c.bad(os.RemoveAll(dir))
		case 3:
			c.bad(c.store.Flush())
		}
	}
}
