package kafka

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

// shareSession holds the partitions that a member of a share group fetches from this listener
// (KIP-932). It ends with its last request, or with the connection that opened it, and the member
// then loses the records that it has acquired.
type shareSession struct {
	key shareKey
	// member owns the acquisition locks. Its ID is unique to the session, so that ending a session
	// cannot release the records of its successor.
	member queue.Member
	wake   chan struct{} // capacity 1; signaled when a partition becomes ready

	// Guarded by shareSessions.mu:
	owner       *conn
	epoch       int32       // expected in the next request
	last        *sessionUse // nil before the first request
	lockedUntil time.Time   // the latest of its partitions

	// Owned by the request that is using the session:
	parts    map[sharePlace]*sharePartition // includes forgotten partitions that may have locks
	fetched  []*sharePartition
	next     int  // the index in fetched at which the next search for records begins
	deferred bool // the last result of shareFetcher.defers
}

type shareKey struct{ group, member string }

type sharePlace struct {
	topicID [16]byte
	number  int32
}

// sharePartition is a partition of a share session.
type sharePartition struct {
	sharePlace
	// ready is false only while the leader owes a call of sharetype.Request.Notify.
	ready    atomic.Bool
	fetched  bool
	rejected bool             // it was unknown or denied when a ShareFetch last named it
	used     bool             // the leader may have locks or a Notify function of the member
	alone    bool             // its next record is a suspect, or needs more than a part of a response
	epoch    base.LeaderEpoch // of the last request
	code     kafkatype.Code   // of the last ShareFetch response
	// lockedUntil is when the member's last lock in the partition expires, by the Backend's clock.
	lockedUntil time.Time
}

// sessionUse is one request's exclusive use of a session. Requests use the session in epoch order,
// even if they arrive on different connections.
type sessionUse struct {
	session    *shareSession
	before     <-chan struct{} // done of the previous use, or nil
	superseded chan struct{}   // closed when the next use is queued, which ends a long poll
	done       chan struct{}   // closed by end
}

func (s *shareSession) queueUseLocked() *sessionUse {
	t := &sessionUse{session: s, superseded: make(chan struct{}), done: make(chan struct{})}
	if s.last != nil {
		t.before = s.last.done
		close(s.last.superseded)
	}
	s.last = t
	return t
}

// begin waits for the previous use. The caller must call end.
func (t *sessionUse) begin() {
	if t.before != nil {
		<-t.before
	}
}

func (t *sessionUse) end() { close(t.done) }

// shareSessions is a server's share session cache (group.share.max.share.sessions).
type shareSessions struct {
	limits *Limits

	mu      sync.Mutex
	byKey   map[shareKey]*shareSession
	entries int // partitions of all sessions
}

var errShareSessionNotFound = &kafkatype.Error{Code: kafkatype.ShareSessionNotFound, Text: "The share session was not found."}

// take checks a request's epoch, and queues its use of the session. The first epoch opens a session,
// or restarts it with its locks. With the final epoch, the caller must call release.
func (ss *shareSessions) take(c *conn, key shareKey, epoch int32) (*sessionUse, error) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s := ss.byKey[key]
	switch {
	case epoch == sessionEpochFirst:
		if (s == nil || s.owner != c) && len(c.shareSessions) >= sessionsPerConn { // eviction would lose locks
			return nil, kafkatype.Errorf(kafkatype.ShareSessionLimitReached, "the connection has %d share sessions", sessionsPerConn)
		} else if s != nil {
			delete(s.owner.shareSessions, s)
		} else if len(ss.byKey) >= ss.limits.ShareSessions {
			return nil, kafkatype.Errorf(kafkatype.ShareSessionLimitReached, "the listener has %d share sessions (Limits.ShareSessions, --max-share-sessions)", len(ss.byKey))
		} else {
			s = &shareSession{key: key, member: queue.Member{ID: key.member + "/" + strconv.FormatUint(rand.Uint64(), 36)},
				wake: make(chan struct{}, 1), parts: make(map[sharePlace]*sharePartition)}
			ss.byKey[key] = s
		}
		if c.shareSessions == nil {
			c.shareSessions = make(map[*shareSession]struct{})
		}
		s.owner, c.shareSessions[s] = c, struct{}{}
	case s == nil:
		return nil, errShareSessionNotFound
	case epoch == sessionEpochNone:
		ss.removeLocked(s)
	case epoch != s.epoch:
		return nil, kafkatype.Errorf(kafkatype.InvalidShareSessionEpoch, "the share session expects epoch %d, not %d", s.epoch, epoch)
	}
	s.epoch = max(epoch+1, 1) // wraps around
	return s.queueUseLocked(), nil
}

func (ss *shareSessions) removeLocked(s *shareSession) {
	delete(ss.byKey, s.key)
	delete(s.owner.shareSessions, s)
}

// noteLocks records how long a session's locks last. The caller must be using the session.
func (ss *shareSessions) noteLocks(s *shareSession) {
	var until time.Time
	for _, p := range s.parts {
		if p.lockedUntil.After(until) {
			until = p.lockedUntil
		}
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s.lockedUntil = until
}

// holdsLocks reports whether closing a connection would end valid locks.
func (ss *shareSessions) holdsLocks(c *conn) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for s := range c.shareSessions {
		if s.lockedUntil.After(c.server.backend.Clock().Now()) {
			return true
		}
	}
	return false
}

// resize accounts for added or, if n is negative, removed partitions. It fails if they do not fit.
func (ss *shareSessions) resize(n int) bool {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if n > 0 && ss.entries+n > ss.limits.FetchSessionPartitions {
		return false
	}
	ss.entries += n
	return true
}

// shareRejectedMax limits the unknown and denied partitions of a session. It keeps a few, because a client
// names a partition only once, and this node may be about to learn of the topic or the ACL.
const shareRejectedMax = 32

// admit returns the partitions of a ShareFetch that the session keeps. If that is not all of them, the
// member must restart the session, and so name them again.
func (s *shareSession) admit(ss *shareSessions, named []*sharePart) []*sharePart {
	if !slices.ContainsFunc(named, func(p *sharePart) bool { return p.rejected && s.parts[p.sharePlace] == nil }) {
		return named
	}
	left := shareRejectedMax
	for _, p := range s.parts {
		if p.rejected && !p.used {
			left--
		}
	}
	kept := slices.DeleteFunc(slices.Clone(named), func(p *sharePart) bool {
		if !p.rejected || s.parts[p.sharePlace] != nil {
			return false
		}
		left--
		return left < 0
	})
	if len(kept) < len(named) {
		ss.mu.Lock()
		defer ss.mu.Unlock()
		s.epoch = sessionEpochFirst
	}
	return kept
}

// update applies the partition lists of a ShareFetch. It changes nothing if they do not fit.
func (s *shareSession) update(c *conn, named []*sharePart, forgotten []kmsg.ShareFetchRequestForgottenTopicsData, restart bool) error {
	ss, added := &c.server.shareSessions, 0
	named = s.admit(ss, named)
	for _, p := range named {
		if s.parts[p.sharePlace] == nil {
			added++
		}
	}
	if !ss.resize(added) {
		return kafkatype.Errorf(kafkatype.ShareSessionLimitReached, "the listener's share sessions have too many partitions (Limits.FetchSessionPartitions)")
	}
	if restart {
		for _, p := range s.fetched {
			p.fetched = false
		}
		s.fetched = nil
	}
	for _, p := range named {
		if !p.fetched {
			p.fetched = true
			p.ready.Store(true)
			s.parts[p.sharePlace], s.fetched = p.sharePartition, append(s.fetched, p.sharePartition)
		}
	}
	if len(forgotten) == 0 && !restart {
		return nil
	}
	for _, t := range forgotten {
		for _, number := range t.Partitions {
			if p := s.parts[sharePlace{t.TopicID, number}]; p != nil {
				p.fetched = false
			}
		}
	}
	before := len(s.parts)
	s.fetched = slices.DeleteFunc(s.fetched, func(p *sharePartition) bool { return !p.fetched })
	maps.DeleteFunc(s.parts, func(_ sharePlace, p *sharePartition) bool {
		return !p.fetched && (!p.used || c.server.backend.TopicByID(p.topicID) == nil)
	})
	ss.resize(len(s.parts) - before)
	return nil
}

// drop ends the sessions that a closed connection has opened.
func (ss *shareSessions) drop(c *conn) {
	var uses []*sessionUse
	ss.mu.Lock()
	for s := range c.shareSessions {
		ss.removeLocked(s)
		uses = append(uses, s.queueUseLocked())
	}
	ss.mu.Unlock()
	for _, t := range uses {
		t.begin()
		t.session.release(c, t.session.outcomeOnDisconnect(c.server))
		t.end()
	}
}

// outcomeOnDisconnect returns what becomes of the member's records, or 0 if their locks must expire.
func (s *shareSession) outcomeOnDisconnect(server *Server) queue.AckType {
	if server.ctx.Err() == nil {
		return queue.Lose // a poison record may have crashed the client
	}
	// The listener has closed, and the client may still be processing. This is what a new leader does.
	if config, _, err := server.backend.ShareConfig(s.key.group); err != nil || config.OrderByKey {
		return 0
	}
	return queue.Return
}

// release ends the member's locks in a session that has been removed. Those that it cannot end expire.
func (s *shareSession) release(c *conn, as queue.AckType) {
	server := c.server
	defer server.shareSessions.resize(-len(s.parts))
	if as == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.ctx), server.limits.RequestTimeout)
	defer cancel()
	inParallel(slices.Collect(maps.Values(s.parts)), func(p *sharePartition) {
		t := server.backend.TopicByID(p.topicID)
		if t == nil || !p.used {
			return
		}
		_, err := c.leading(t, p.number, noEpoch)
		if err == nil {
			_, err = server.backend.ExchangeShare(ctx, t, p.number, s.key.group, sharetype.Request{Request: queue.Request{Member: s.member}, Leave: as})
		}
		if err != nil {
			server.opts.Logger.Debug("kafka: releasing the records of a share session failed", "group", s.key.group, "member", s.key.member,
				"topic", t.Name(), "partition", p.number, "err", err)
		}
	})
}
