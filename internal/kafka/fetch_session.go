package kafka

import (
	"crypto/rand"
	"encoding/binary"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

const (
	// fetchVersionSession is the first version with fetch sessions (KIP-227), and fetchVersionIDs
	// the first with topic IDs (KIP-516).
	fetchVersionSession = 7
	fetchVersionIDs     = 13
	// sessionEpochNone requests no session, and sessionEpochFirst a new session.
	sessionEpochNone  = -1
	sessionEpochFirst = 0
	// sessionIdleMin is how long a session must be idle before it can be evicted
	// (min.incremental.fetch.session.eviction.ms).
	sessionIdleMin = 2 * time.Minute
	// sessionsPerConn bounds the sessions of a connection; a client needs only one. The least
	// recently used session is evicted.
	sessionsPerConn = 8
)

// fetchSession holds the partitions that a client fetches, so that requests and responses carry
// only changes (KIP-227). It ends with the connection that last used it.
type fetchSession struct {
	id  int32
	ids bool // topics are identified by ID

	// Guarded by sessions.mu:
	owner *conn
	used  time.Time // when the last request started or finished
	busy  int       // requests in flight
	gone  bool

	mu     sync.Mutex // lock order: sessions.mu, then mu
	epoch  int32      // epoch expected in the next request
	topics map[topicKey]*sessionTopic
	size   int         // length of list
	list   sessionPart // sentinel of the ring; the partition that least recently returned data is first
}

// topicKey identifies a topic by ID or by name.
type topicKey struct {
	id   [16]byte
	name string
}

// sessionTopic is a topic of a session.
type sessionTopic struct {
	key   topicKey // the name does not alias a request frame
	authz readAuthz
	parts map[int32]*sessionPart
}

// sessionPart is a partition of a session and an element of its ring.
type sessionPart struct {
	topic    *sessionTopic
	number   int32
	from     base.Offset
	maxBytes int32
	epoch    int32
	// high and start are the high watermark and log start offset last sent to the client, or -1.
	high, start base.Offset

	prev, next *sessionPart
}

func (p *sessionPart) unlink() { p.prev.next, p.next.prev = p.next, p.prev }

// linkLast puts p at the end of the ring.
func (s *fetchSession) linkLast(p *sessionPart) {
	p.prev, p.next = s.list.prev, &s.list
	p.prev.next, s.list.prev = p, p
}

// sessions is a server's fetch session cache (max.incremental.fetch.session.cache.slots).
type sessions struct {
	clock                base.Clock
	maxCount, maxEntries int

	mu      sync.Mutex
	byID    map[int32]*fetchSession
	entries int // partitions of all sessions
	// full is the earliest time at which a session can be evicted.
	full time.Time
}

func newSessions(clock base.Clock, l *Limits) *sessions {
	return &sessions{clock: clock, maxCount: l.FetchSessions, maxEntries: l.FetchSessionPartitions, byID: make(map[int32]*fetchSession)}
}

// begin finds or creates the request's session and applies the request to it. No session and no
// error means a full, sessionless fetch. A caller that receives a session must call end.
func (ss *sessions) begin(c *conn, req *kmsg.FetchRequest) (s *fetchSession, incremental bool, code kafkatype.Code) {
	if req.Version < fetchVersionSession {
		return nil, false, kafkatype.None
	}
	ss.mu.Lock()
	defer ss.mu.Unlock()
	if req.SessionEpoch == sessionEpochNone || req.SessionEpoch == sessionEpochFirst {
		if old := ss.byID[req.SessionID]; old != nil {
			ss.removeLocked(old)
		}
		if req.SessionEpoch == sessionEpochNone {
			return nil, false, kafkatype.None
		}
		return ss.createLocked(c, req), false, kafkatype.None
	}
	s = ss.byID[req.SessionID]
	if s == nil {
		return nil, false, kafkatype.FetchSessionIDNotFound
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case req.SessionEpoch != s.epoch:
		return nil, false, kafkatype.InvalidFetchSessionEpoch
	case s.ids != (req.Version >= fetchVersionIDs):
		return nil, false, kafkatype.FetchSessionTopicIDError
	}
	before := s.size
	s.forget(req)
	fits := s.update(req, ss.maxEntries-ss.entries+before)
	ss.entries += s.size - before
	switch {
	case !fits: // the client falls back to a full, sessionless fetch
		ss.removeLocked(s)
		return nil, false, kafkatype.FetchSessionIDNotFound
	case s.size == 0: // as in Kafka, an empty session ends
		ss.removeLocked(s)
		return nil, false, kafkatype.None
	}
	s.epoch++
	if s.epoch <= 0 {
		s.epoch = 1
	}
	ss.useLocked(c, s)
	return s, true, kafkatype.None
}

// createLocked returns a new session, or nil if the cache is full or the request has no partitions.
func (ss *sessions) createLocked(c *conn, req *kmsg.FetchRequest) *fetchSession {
	n := 0
	for i := range req.Topics {
		n += len(req.Topics[i].Partitions)
	}
	now := ss.clock.Now()
	if len(c.sessions) >= sessionsPerConn {
		oldest := c.sessions[0]
		for _, s := range c.sessions {
			if s.used.Before(oldest.used) {
				oldest = s
			}
		}
		ss.removeLocked(oldest)
	}
	if n == 0 || n > ss.maxEntries {
		return nil
	}
	for len(ss.byID) >= ss.maxCount || ss.entries+n > ss.maxEntries {
		if !ss.evictLocked(now) {
			return nil
		}
	}
	s := &fetchSession{ids: req.Version >= fetchVersionIDs, epoch: 1, topics: make(map[topicKey]*sessionTopic, len(req.Topics))}
	s.list.prev, s.list.next = &s.list, &s.list
	s.update(req, n)
	for s.id == 0 || ss.byID[s.id] != nil {
		s.id = randomID()
	}
	ss.byID[s.id] = s
	ss.entries += s.size
	ss.useLocked(c, s)
	return s
}

// randomID returns an unpredictable non-negative number.
func randomID() int32 {
	var b [4]byte
	_, _ = rand.Read(b[:]) // documented never to fail
	return int32(binary.BigEndian.Uint32(b[:]) >> 1)
}

// evictLocked evicts the least recently used session if it has been idle long enough, and reports
// whether it did.
func (ss *sessions) evictLocked(now time.Time) bool {
	if now.Before(ss.full) {
		return false
	}
	var oldest *fetchSession
	for _, s := range ss.byID {
		if s.busy == 0 && (oldest == nil || s.used.Before(oldest.used)) {
			oldest = s
		}
	}
	switch {
	case oldest == nil: // all sessions are busy, so none has started to idle
		ss.full = now.Add(sessionIdleMin)
		return false
	case now.Sub(oldest.used) < sessionIdleMin:
		ss.full = oldest.used.Add(sessionIdleMin)
		return false
	}
	ss.removeLocked(oldest)
	return true
}

// useLocked marks the session as busy with a request of c.
func (ss *sessions) useLocked(c *conn, s *fetchSession) {
	s.used = ss.clock.Now()
	s.busy++
	if s.owner != c {
		s.disownLocked()
		s.owner = c
		c.sessions = append(c.sessions, s)
	}
}

// disownLocked detaches the session from its connection. conn.sessions is guarded by sessions.mu.
func (s *fetchSession) disownLocked() {
	if s.owner == nil {
		return
	}
	for i, o := range s.owner.sessions {
		if o == s {
			s.owner.sessions = append(s.owner.sessions[:i], s.owner.sessions[i+1:]...)
			break
		}
	}
	s.owner = nil
}

// end finishes a request for which begin returned a session.
func (ss *sessions) end(s *fetchSession) {
	ss.mu.Lock()
	s.busy--
	s.used = ss.clock.Now()
	ss.mu.Unlock()
}

func (ss *sessions) removeLocked(s *fetchSession) {
	if s.gone {
		return
	}
	s.gone = true
	s.disownLocked()
	delete(ss.byID, s.id)
	ss.entries -= s.size
}

// drop removes the sessions of a closed connection.
func (ss *sessions) drop(c *conn) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	for len(c.sessions) > 0 {
		ss.removeLocked(c.sessions[0])
	}
}

// count returns the number of sessions and their total number of partitions.
func (ss *sessions) count() (sessions, partitions int) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return len(ss.byID), ss.entries
}

// forget removes the partitions that the client no longer fetches.
func (s *fetchSession) forget(req *kmsg.FetchRequest) {
	for i := range req.ForgottenTopics {
		t := &req.ForgottenTopics[i]
		key := topicKey{name: t.Topic}
		if s.ids {
			key = topicKey{id: t.TopicID}
		}
		topic := s.topics[key]
		if topic == nil {
			continue
		}
		for _, n := range t.Partitions {
			if p := topic.parts[n]; p != nil {
				p.unlink()
				delete(topic.parts, n)
				s.size--
			}
		}
		if len(topic.parts) == 0 {
			delete(s.topics, key)
		}
	}
}

// update applies the request's partitions to the session, appending new partitions at the end. It
// stops and returns false if the session would exceed capacity partitions.
func (s *fetchSession) update(req *kmsg.FetchRequest, capacity int) bool {
	for i := range req.Topics {
		t := &req.Topics[i]
		key := topicKey{name: t.Topic}
		if s.ids {
			key = topicKey{id: t.TopicID}
		}
		topic := s.topics[key]
		if topic == nil {
			key.name = strings.Clone(key.name) // the name aliases the request frame
			topic = &sessionTopic{key: key, parts: make(map[int32]*sessionPart, len(t.Partitions))}
		}
		for j := range t.Partitions {
			from := &t.Partitions[j]
			p := topic.parts[from.Partition]
			if p == nil {
				if s.size >= capacity {
					return false
				}
				p = &sessionPart{topic: topic, number: from.Partition, high: -1, start: -1}
				topic.parts[p.number] = p
				s.topics[topic.key] = topic
				s.linkLast(p)
				s.size++
			}
			p.from, p.maxBytes, p.epoch = base.Offset(from.FetchOffset), from.PartitionMaxBytes, from.CurrentLeaderEpoch
		}
	}
	return true
}

// wanted returns the session's partitions in read order.
func (s *fetchSession) wanted() []fetched {
	s.mu.Lock()
	defer s.mu.Unlock()
	parts := make([]fetched, 0, s.size)
	for p := s.list.next; p != &s.list; p = p.next {
		parts = append(parts, fetched{key: p.topic.key, authz: p.topic.authz, number: p.number, from: p.from, maxBytes: int(p.maxBytes), epoch: p.epoch, preferred: kafkatype.NoNode})
	}
	return parts
}

// recordResponse marks the unchanged parts of an incremental response as silent, and records the
// offsets sent to the client.
func (s *fetchSession) recordResponse(parts []fetched, incremental bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range parts {
		f := &parts[i]
		var p *sessionPart
		if topic := s.topics[f.key]; topic != nil {
			p, topic.authz = topic.parts[f.number], f.authz
		}
		if p == nil {
			continue // removed by a concurrent request
		}
		failed := f.code != kafkatype.None
		f.silent = incremental && !failed && f.preferred == kafkatype.NoNode && f.fetch.Bytes == 0 &&
			p.high == f.fetch.HighWatermark && p.start == f.fetch.LogStart
		p.high, p.start = f.fetch.HighWatermark, f.fetch.LogStart
		if failed {
			p.high, p.start = -1, -1 // the next result counts as a change
		}
		if f.fetch.Bytes > 0 { // for fairness, read other partitions first next time
			p.unlink()
			s.linkLast(p)
		}
	}
}
