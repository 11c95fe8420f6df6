package core

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// A blocked operation is logged once, and again only after it has succeeded in between.
func TestReportBlockedLogsOnce(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer // written only by this goroutine
	c := &Core{Faults: statelog.New(slog.New(slog.NewTextHandler(&logged, nil)), base.SystemClock{})}
	full, dead := errors.New("full"), errors.New("dead")
	for i, tt := range []struct {
		err  error
		told int
	}{{nil, 0}, {full, 1}, {full, 1}, {dead, 2}, {dead, 2}, {nil, 2}, {dead, 3}, {dead, 3}} {
		c.ReportBlocked("move", tt.err)
		c.ReportBlocked("another", nil)
		require.Equal(t, tt.told, bytes.Count(logged.Bytes(), []byte("msg=move")), "step %d", i)
	}
}

// A controller that has lost its quorum responds that the outcome is unknown. A starting node must
// retry instead of treating that as final.
func TestAskControllerRetriesAfterQuorumLoss(t *testing.T) {
	t.Parallel()
	hooks := Hooks{Founders: func() []identity.Member { return nil }, RaftName: func(n base.NodeID) string { return map[base.NodeID]string{2: "two"}[n] }}
	other := New(nil, local.Machine{Clock: base.SystemClock{}}, Config{NodeID: 2})
	c := New(nil, local.Machine{Clock: base.SystemClock{}}, Config{NodeID: 1})
	c.hooks, other.hooks = hooks, hooks
	c.Leaders.Learn(routing.Leadership{Shard: raftmeta.MetadataShard, Node: 2, Term: 7})
	remote := func(err error) error { // as received from another node
		var e *multiraft.CallError
		require.ErrorAs(t, other.ToCallError(err), &e)
		return &multiraft.RemoteError{Addr: "two", Code: e.Code, Message: e.Message}
	}
	for _, cause := range []error{multiraft.ErrTimeout, multiraft.ErrDropped, multiraft.ErrBusy, multiraft.ErrClosed, storetype.ErrFailed, &multiraft.NotLeaderError{Shard: raftmeta.MetadataShard}} {
		calls := 0
		require.NoError(t, c.AskController(t.Context(), func(string) error {
			if calls++; calls < 3 {
				return remote(fmt.Errorf("shard 1: %w", cause))
			}
			return nil
		}))
		require.Equal(t, 3, calls)
	}
	final := &multiraft.RemoteError{Addr: "two", Message: "no"}
	require.ErrorIs(t, c.AskController(t.Context(), func(string) error { return final }), final, "the controller's own error is final")
	plain := errors.New("no")
	require.Equal(t, plain, other.ToCallError(plain))
}
