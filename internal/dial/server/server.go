// Package server serves the calls of dialed Logs with the engine of the Log that has the directory.
//
// The engine trusts its callers, and this package does not trust its clients. So a handler reaches a partition or a group
// only through the functions of access.go, which check the ACLs, and it rebuilds the engine's request from validated
// parts. Package session owns the goroutines and accounts for the memory.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/coordinator/coordhost"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/group/groupconfig"
	"github.com/leatlog/leat/internal/operations"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/update"
)

// Options are the parts of the Log.
type Options struct {
	Engine   engine.Engine
	Store    *store.Store
	Topics   *catalog.Admin
	Operator *operations.Local
	Groups   *coordhost.Groups
	Updates  *update.Runner
	Workers  *worker.Set
	Shares   *share.Manager
	Calls    *calls.Gate
	Guard    *clockguard.Guard
	Logger   *slog.Logger
	// Ready is Log.Ready.
	Ready func(context.Context) error

	GroupConfig                    *groupconfig.Config
	ReadOnly, DisableTopicDeletion bool
}

// Server serves one listener. The zero value needs Init.
type Server struct {
	Options
	sessions session.Server
	handlers [256]func(*call, []byte) // by operation code
	opened   atomic.Uint64            // see openTables
	fitness  atomic.Pointer[fitness]
	ownRun   serverRun

	decompressed *semaphore.Weighted // see decompressedBytesMax
}

// Listener is how the Log refers to a Server, so that only the programs that create one link this package.
type Listener interface {
	kafkatype.DialServer
	Init(Options)
	// Sessions returns the current number of sessions.
	Sessions() int
	// Shutdown ends the sessions, and rejects new ones.
	Shutdown()
}

var (
	_ Listener        = (*Server)(nil)
	_ session.Service = (*Server)(nil)
)

// Init implements Listener.
func (s *Server) Init(o Options) {
	s.Options, s.sessions.Service, s.sessions.Logger = o, s, o.Logger
	s.decompressed = semaphore.NewWeighted(decompressedBytesMax)
	s.handleMetadata()
	s.handleTopics()
	s.handleRecords()
	s.handleTransactions()
	s.handleStreams()
	s.handleGroups()
	s.handleQueues()
	s.Shares.ServerStarted(s.Engine.Stretch(base.ReclaimTimeout))
}

// Shutdown implements Listener.
func (s *Server) Shutdown() { s.sessions.Shutdown() }

// Sessions implements Listener.
func (s *Server) Sessions() int { return s.sessions.Sessions() }

// Serve implements kafkatype.DialServer.
func (s *Server) Serve(ctx context.Context, c kafkatype.DialConn, hello []byte) error {
	return s.sessions.Serve(ctx, c, hello)
}

// fitness is a result of Unfit, which all sessions share for a second.
type fitness struct {
	at  time.Time
	err error
}

// Unfit implements session.Service.
func (s *Server) Unfit() error {
	if f := s.fitness.Load(); f != nil && time.Since(f.at) < time.Second {
		return f.err
	}
	f := &fitness{time.Now(), cmp.Or(s.Engine.Err(), s.Engine.Failure(), s.Store.Failure())}
	if v, err := s.Engine.View(); err == nil && v.NoQuorum {
		f.err = engine.ErrNoQuorum
	} else if sick, _, _ := s.Engine.Sickness(); sick {
		f.err = errors.New("it is slower than its peers")
	}
	s.fitness.Store(f)
	return f.err
}

// Open implements session.Service.
func (s *Server) Open(ctx context.Context) (session.Peer, error) {
	if err := s.Calls.Begin(ctx); err != nil {
		return nil, err
	}
	defer s.Calls.End()
	if err := s.Engine.RefreshConfigs(ctx); err != nil { // a node that lags would report the client's topics as deleted
		return nil, err
	}
	p := &peer{Server: s, events: newEvents(), mutating: make(chan struct{}, 4), turns: make(map[*call]turn.Claim)}
	p.holders.members, p.holders.workers = make(map[groupMember]struct{}), make(map[lockHolder]queue.Presence)
	p.connection, p.disconnect = context.WithCancel(context.Background())
	return p, nil
}

// peer is the state of one session.
type peer struct {
	*Server
	events   *events
	mutating chan struct{} // a semaphore; see mutate
	known    known         // owned by the Events call that is first in its lane
	holders  holders

	mu    sync.Mutex
	turns map[*call]turn.Claim // nil while the call is waiting
	// connection ends, and is replaced, at each call of Disconnected. Turns end with it.
	connection context.Context
	disconnect context.CancelFunc
}

var _ session.Peer = (*peer)(nil)

// Handle implements session.Peer.
func (p *peer) Handle(r *session.Request, body []byte) {
	if len(body) > 0 && p.handlers[body[0]] != nil {
		p.handlers[body[0]](&call{p, r}, body[1:])
		return
	}
	err := fmt.Errorf("%w: unknown operation %v", errors.ErrUnsupported, body[:min(len(body), 1)])
	r.Run = func() net.Buffers { return protocol.Encode(&err) }
}

// Disconnected implements session.Peer. Turns are advisory, so a client that returns need not learn that they have ended.
func (p *peer) Disconnected() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.disconnect()
	p.connection, p.disconnect = context.WithCancel(context.Background())
}
