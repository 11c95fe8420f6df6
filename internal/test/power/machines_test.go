//go:build linux

package power

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// logEnv names a directory for the nodes' logs.
const logEnv = "LEAT_TEST_POWER_LOG"

// startTimeout is the timeout for opening a Log, allowing for slow test machines.
const startTimeout = time.Minute

// runNode is a child that runs a standalone or clustered Log on a Disk. Its arguments are the node
// ID, the directory, a number that selects config variants, the client addresses, and the Raft
// addresses (empty if standalone).
func runNode(c *procs.Child) error {
	id, err := strconv.Atoi(c.Args[0])
	if err != nil {
		return err
	}
	variant, err := strconv.Atoi(c.Args[2])
	if err != nil {
		return err
	}
	var opened seam.Node
	clients, raft := strings.Split(c.Args[3], ","), strings.Split(c.Args[4], ",")
	cfg := seam.With(leat.Config{Dir: c.Args[1], Encryption: testenv.Encryption(), MemTableBytes: 1 << 20, TailCacheBytes: 1 << 20,
		Groups: leat.GroupsConfig{OffsetsPartitions: 2, SessionTimeout: 3 * time.Second, HeartbeatInterval: 300 * time.Millisecond, InitialRebalanceDelay: leat.AtOnce}}, seam.Machine{ApartBytes: []int{0, 1, 200}[variant%3], RaftLogEntries: []int{0, 1000}[variant%2], Opened: func(n seam.Node) { opened = n }})
	if dir := os.Getenv(logEnv); dir != "" {
		f, err := os.OpenFile(filepath.Join(dir, c.Args[0]+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer f.Close()
		cfg.Logger = slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: slog.LevelDebug}))
		cfg.Logger.Info("node starting")
	}
	if raft[0] != "" {
		cfg.Cluster = &replication.Config{NodeID: uint64(id), RaftAddr: raft[id-1], ClientAddr: clients[id-1], Seeds: make(map[uint64]string),
			HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, ShardsPerFactor: shards}
		for i, addr := range raft {
			replication.ConfigOf(cfg.Cluster).Seeds[uint64(i+1)] = addr
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	l, err := leat.Open(ctx, cfg)
	if err != nil {
		return err
	}
	served := make(chan error, 1)
	if cfg.Cluster == nil {
		ln, err := net.Listen("tcp", clients[id-1])
		if err != nil {
			return errors.Join(err, l.Close())
		}
		go func() { served <- l.ServeKafka(context.Background(), ln) }()
	} else {
		served <- leat.ErrClosed
	}
	err = c.Say("ready")
	for line := range c.Lines { // until the test ends
		if err == nil {
			err = c.Say("%s", handleQuery(l, opened, line))
		}
	}
	err = errors.Join(err, l.Close())
	if failed := <-served; !errors.Is(failed, leat.ErrClosed) {
		err = errors.Join(err, failed)
	}
	return err
}

// handleQuery handles a query from the test. For "shards" it returns the data shard IDs once all shards
// are fully replicated. For a shard ID it returns the local replica's applied index and hash.
func handleQuery(l *leat.Log, n seam.Node, query string) string {
	if query == "shards" {
		info, err := l.ClusterInfo(context.Background())
		if err != nil {
			return err.Error()
		}
		ids := "replicated"
		for _, s := range info.Shards {
			if s.Moving || len(s.Replicas) != nodes || slices.ContainsFunc(s.Replicas, func(r leat.ReplicaInfo) bool { return r.State != "voter" }) {
				return fmt.Sprintf("under-replicated: %+v", s)
			}
			if s.Kind != "metadata" {
				ids += fmt.Sprint(" ", s.ID)
			}
		}
		return ids
	}
	id, err := strconv.ParseUint(query, 10, 64)
	if err != nil {
		return err.Error()
	}
	sum, applied, err := n.ShardHash(base.ShardID(id))
	if err != nil { // for example while a snapshot is being installed
		return err.Error()
	}
	return fmt.Sprintf("%d %x", applied, sum)
}

// machine is a simulated machine that runs one node.
type machine struct {
	id   int
	disk *Disk
	dir  string
	rng  *rand.Rand
	proc *procs.Proc
}

// machines holds the machines of a cluster. Only the first is used while the Log is standalone.
type machines struct {
	t             *testing.T
	variant       int // selects config variants
	all           []*machine
	clients, raft []string // addresses; raft is empty while the first node is standalone
	losses        atomic.Int64
}

func newMachines(t *testing.T, rng *rand.Rand) *machines {
	ms := &machines{t: t, variant: rng.IntN(6), clients: addrtest.FreeN(t, nodes)}
	for id := 1; id <= nodes; id++ {
		disk, dir := newDisk(t, rng.Uint64())
		ms.all = append(ms.all, &machine{id: id, disk: disk, dir: dir, rng: rand.New(rand.NewPCG(rng.Uint64(), 1))})
	}
	// Cleanups run in reverse order, so this runs before the disks are unmounted.
	t.Cleanup(func() {
		for _, m := range ms.all {
			if m.proc != nil {
				_ = m.proc.Kill() // most have already exited
				_ = m.proc.Wait(context.Background())
			}
		}
	})
	return ms
}

// start starts nodes and waits until they are open. Some lose power while opening.
func (ms *machines) start(of ...*machine) {
	ms.t.Helper()
	failed := make(chan error, len(of))
	for _, m := range of {
		go func() { failed <- ms.open(m, m.rng.IntN(2) == 0) }()
	}
	for range of {
		require.NoError(ms.t, <-failed)
	}
}

func (ms *machines) open(m *machine, cutPower bool) error {
	ctx, cancel := context.WithTimeout(ms.t.Context(), 2*startTimeout)
	defer cancel()
	for ; ; cutPower = false {
		changes := -1
		if cutPower {
			changes = m.rng.IntN(400)
		}
		off := m.disk.CutAfter(changes)
		m.proc = procs.Start(ms.t, "node", strconv.Itoa(m.id), m.dir+"/data", strconv.Itoa(ms.variant), strings.Join(ms.clients, ","), strings.Join(ms.raft, ","))
		until, end := context.WithCancel(ctx)
		go func() {
			select {
			case <-off:
				end()
			case <-until.Done():
			}
		}()
		_, err := m.proc.Line(until)
		end()
		m.disk.CutAfter(-1)
		select {
		case <-off:
		default:
			if err != nil {
				err = fmt.Errorf("node %d: %w", m.id, err)
			}
			return err
		}
		if err := ms.losePower(ctx, m); err != nil {
			return err
		}
	}
}

// losePower cuts a machine's power.
func (ms *machines) losePower(ctx context.Context, m *machine) error {
	ms.losses.Add(1)
	return m.disk.Lose(ctx, m.proc, []int{0, 0, 50, 100}[m.rng.IntN(4)])
}

// cut cuts the power of machines under load, each after a random number of disk changes, and
// restarts them.
func (ms *machines) cut(of ...*machine) {
	ms.t.Helper()
	var off []<-chan struct{}
	for _, m := range of {
		off = append(off, m.disk.CutAfter(m.rng.IntN(200)))
	}
	// A node that has lost its peers may stop writing.
	idle, cancel := context.WithTimeout(ms.t.Context(), time.Second)
	defer cancel()
	for _, c := range off {
		select {
		case <-c:
		case <-idle.Done():
		}
	}
	for _, m := range of {
		require.NoError(ms.t, ms.losePower(ms.t.Context(), m))
	}
	ms.start(of...)
}

// query sends a query to a node; see handleQuery.
func (ms *machines) query(ctx context.Context, m *machine, query string) []string {
	ms.t.Helper()
	require.NoError(ms.t, m.proc.Say("%s", query))
	response, err := m.proc.Line(ctx)
	require.NoError(ms.t, err, "node %d", m.id)
	return strings.Fields(response)
}

// shards waits until every shard is fully replicated and returns the data shard IDs.
func (ms *machines) shards() []string {
	ms.t.Helper()
	ctx, cancel := context.WithTimeout(ms.t.Context(), settleTimeout)
	defer cancel()
	for {
		response := ms.query(ctx, ms.all[0], "shards")
		if len(response) > 1 && response[0] == "replicated" {
			return response[1:]
		}
		select {
		case <-ctx.Done():
			ms.t.Fatalf("invariant 19: not all shards have all their replicas after %v: %v", settleTimeout, response)
		case <-time.After(20 * time.Millisecond): // poll
		}
	}
}

// compare waits until the replicas of each shard have the same applied index, and records their
// hashes in h.
func (ms *machines) compare(h *history.History) {
	all := ms.shards()
	ctx, cancel := context.WithTimeout(ms.t.Context(), settleTimeout)
	defer cancel()
	for _, shard := range all {
		for {
			var replicas []history.Replica
			var responses [][]string
			equal := true
			for _, m := range ms.all {
				response := ms.query(ctx, m, shard)
				responses = append(responses, response)
				equal = equal && len(response) == 2 && response[0] == responses[0][0]
				replicas = append(replicas, history.Replica{Name: fmt.Sprint("node ", m.id), Partition: history.Partition{Topic: "shard " + shard}, Applied: 1, Hash: response[len(response)-1]})
			}
			if equal {
				for _, r := range replicas {
					h.Replica(r)
				}
				break
			}
			select {
			case <-ctx.Done():
				ms.t.Fatalf("invariant 19: the replicas of shard %s have different applied indexes after %v: %v", shard, settleTimeout, responses)
			case <-time.After(20 * time.Millisecond): // poll
			}
		}
	}
}
