package member

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
)

// The root package documents these errors.
var (
	ErrLost            = errors.New("leat: member has lost its partitions")
	ErrMaxPollInterval = errors.New("leat: no poll within max.poll.interval.ms: poll more often, with fewer records at a time, or raise WithMaxPollInterval")
)

// ErrSessionExpired ends the membership of a member that cannot reach its coordinator. The member
// keeps its partitions, because a new coordinator may not have removed it.
var ErrSessionExpired = fmt.Errorf("%w: no heartbeat succeeded within the session timeout", coordinator.ErrNotAvailable)

// membership is a period in which a member knows that it is in its group. It is guarded by
// Member.mu.
type membership struct {
	ctx       context.Context // canceled when the period ends; its cause is the reason
	end       context.CancelCauseFunc
	confirmed time.Time // when the last successful heartbeat was sent
}

// confirm records a successful heartbeat, and starts a new period if the last one has ended.
func (p *membership) confirm(sent time.Time) {
	p.confirmed = sent
	if p.ctx == nil || p.ctx.Err() != nil {
		p.ctx, p.end = context.WithCancelCause(context.Background())
	}
}

// Membership returns a context that ends when the member can no longer count on its partitions.
func (m *Member) Membership() context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.membership.ctx
}

// checkSession ends the membership if no heartbeat has succeeded for a session timeout.
func (m *Member) checkSession() {
	session := m.session()
	if m.nodeSession > 0 {
		session = min(session, m.nodeSession)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.env.Clock.Now().Sub(m.membership.confirmed) >= session {
		m.membership.end(ErrSessionExpired)
	}
}

// Err returns an error if the member is lost or closed.
func (m *Member) Err() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch m.state {
	case stateLost, stateOut:
		return m.lost
	case stateLeft:
		return engine.ErrClosed
	}
	return nil
}

// LostPartitions returns the partitions that the member owned when it was last lost. The caller must not modify
// the slice.
func (m *Member) LostPartitions() []base.TopicPartition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lostPartitions
}
