package multiraft

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/leatlog/leat/internal/base"
)

// cutNetwork is a TCP network whose dials fail while cut is set.
type cutNetwork struct {
	TCP
	cut atomic.Bool
}

func (n *cutNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if n.cut.Load() {
		return nil, errors.New("the cable is out")
	}
	return n.TCP.Dial(ctx, addr)
}

// logLines collects a logger's output.
type logLines struct {
	mu  sync.Mutex
	all []string
}

func (l *logLines) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all = append(l.all, string(b))
	return len(b), nil
}

func (l *logLines) with(text string) (found []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, line := range l.all {
		if strings.Contains(line, text) {
			found = append(found, line)
		}
	}
	return found
}

// A peer answers on its address before it has started replication.
func TestStartingPeerIsNoWarning(t *testing.T) {
	var logged logLines
	a := startRaft(t, startTransport(t, TransportConfig{NodeID: 1, ClusterID: "c", Logger: slog.New(slog.NewTextHandler(&logged, nil))}))
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c"})
	if _, err := a.GetConnection(t.Context(), b.Addr()); err == nil {
		t.Fatal("connected to a node without replication")
	}
	if len(logged.with("level=WARN")) > 0 || len(logged.with("node is not ready")) != 1 {
		t.Fatalf("logged %q", logged.with(""))
	}
}

// dragonboat redials a peer continually. The outage is logged once, with the node id, and so is the
// recovery.
func TestUnreachablePeerIsLoggedOnce(t *testing.T) {
	var logged logLines
	network := &cutNetwork{}
	a := startRaft(t, startTransport(t, TransportConfig{
		NodeID: 1, ClusterID: "c", Network: network, Logger: slog.New(slog.NewTextHandler(&logged, nil)),
		NodeAt: func(string) base.NodeID { return 2 },
	}))
	b := startRaft(t, startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c"}))
	for range 2 {
		logged.all = nil
		network.cut.Store(true)
		for range 10 {
			if _, err := a.GetConnection(t.Context(), b.t.Addr()); err == nil {
				t.Fatal("connected over a network that is cut")
			}
		}
		if told := logged.with("node unreachable"); len(told) != 1 || !strings.Contains(told[0], "level=WARN") || !strings.Contains(told[0], "peer=2") {
			t.Fatalf("logged %q", told)
		}
		network.cut.Store(false)
		for range 3 {
			c, err := a.GetConnection(t.Context(), b.t.Addr())
			if err != nil {
				t.Fatal(err)
			}
			c.Close()
		}
		if told := logged.with("resolved: "); len(told) != 1 || !strings.Contains(told[0], "times=10") || !strings.Contains(told[0], "peer=2") {
			t.Fatalf("logged %q", told)
		}
	}
}

// dragonboat's transport errors are debug messages, and its other errors are logged once while they
// repeat.
func TestRaftLoggerSuppressesRepeats(t *testing.T) {
	var logged logLines
	logger := slog.New(slog.NewTextHandler(&logged, nil))
	var all loggers
	all.install.Do(func() {}) // the process-wide factory is already installed
	all.add(logger)
	for i := range 5 {
		(&raftLogger{all: &all, pkg: transportPkg}).Errorf("no connection to %d", i)
		(&raftLogger{all: &all, pkg: "raft"}).Errorf("dropped %d", i)
	}
	if len(logged.all) != 1 || !strings.Contains(logged.all[0], "dropped 0") {
		t.Fatalf("logged %q", logged.all)
	}
	all.remove(logger)
	(&raftLogger{all: &all, pkg: "raft"}).Errorf("gone")
	if len(logged.with("gone")) != 0 {
		t.Fatal("a closed Node received a log message")
	}
}
