package coordinator

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"time"
)

// classicGroup is the state of a group that uses the classic protocol. Only value is durable: a new
// coordinator starts from the last stable generation, and members that were joining the next
// generation rejoin.
//
//	          first member                 all joined, or timeout
//	Empty ───────────────▶ PreparingRebalance ─────────────▶ CompletingRebalance
//	  ▲                      │    ▲        ▲                    │      │ leader syncs:
//	  └───no members left────┘    │        └────member changes──┘      ▼ value is written
//	                              └──────────member changes────────── Stable
type classicGroup struct {
	// value is the durable state, or nil if nothing has been written. While the group is Stable or
	// Empty it matches the fields below.
	value *classicValue

	state State // Empty, PreparingRebalance, CompletingRebalance, Stable
	// generation is incremented when the next generation's members are fixed.
	generation   int32
	protocolType string
	protocol     string // the generation's selected protocol
	// leader is a member id. It is briefly empty after the leader is removed.
	leader  string
	members map[string]*classicMember
	static  map[string]string // instance id -> member id
	// pending holds the member ids that were issued but have not joined yet, at most
	// Options.GroupMaxSize.
	pending map[string]*pendingMember

	// initial is set during the rebalance of an empty group, which waits for InitialRebalanceDelay
	// instead of for known members. grown is set if a member joined since the timer last fired.
	// wait is how much longer the delay may be extended.
	initial, grown bool
	wait           time.Duration
	// timer ends PreparingRebalance. After that it is the deadline for members to sync.
	timer alarm
	seq   uint64 // sequence number of the newest member or pending id
	bytes int    // total size of all members' protocols
}

// classicMember is one member of a classicGroup.
type classicMember struct {
	id, instanceID       string
	clientID, clientHost string
	sessionTimeout       time.Duration
	rebalanceTimeout     time.Duration
	protocols            []JoinProtocol // in the member's order of preference; immutable
	assignment           []byte         // from the last stable generation; immutable

	seq   uint64 // join order
	isNew bool   // joined, but not yet part of a generation
	// former is the member epoch from before the group was downgraded from KIP-848, or 0. It stays
	// valid until the member rejoins or the next generation begins.
	former int32
	synced bool // sent SyncGroup in this generation
	// joining and syncing are the member's pending responses, at most one of each.
	joining *pendingResponse[JoinResponse]
	syncing *pendingResponse[SyncResponse]
	session alarm
}

// pendingMember is a member id that was issued with ErrMemberIDRequired.
type pendingMember struct {
	seq     uint64
	expires alarm
}

// newMemberJoinTimeout is when a new member is removed if its JoinGroup is still waiting for other
// members; it sends no heartbeats meanwhile. The value is Kafka's.
const newMemberJoinTimeout = 5 * time.Minute

// classicGroup returns the group's classic state, creating it if needed.
func (g *group) classicGroup() *classicGroup {
	if g.classic == nil {
		g.classic = newClassicGroup()
	}
	return g.classic
}

func newClassicGroup() *classicGroup {
	return &classicGroup{
		state:   StateEmpty,
		members: make(map[string]*classicMember),
		static:  make(map[string]string),
		pending: make(map[string]*pendingMember),
	}
}

// dropClassic discards a group's classic state if it is empty.
func (s *state) dropClassic(g *group) {
	if c := g.classic; c.value == nil && c.state == StateEmpty && len(c.pending) == 0 {
		g.classic = nil
		s.drop(g)
	}
}

// loadClassic rebuilds a classic group from its durable value.
func (s *state) loadClassic(g *group, now time.Time, timeout time.Duration) {
	c, v := g.classic, g.classic.value
	c.generation, c.protocolType, c.protocol, c.leader = v.generation, v.protocolType, v.protocol, v.leader
	millis := func(ms int32) time.Duration {
		if ms <= 0 {
			return timeout
		}
		return time.Duration(ms) * time.Millisecond
	}
	for _, mv := range v.members {
		if mv.id == "" {
			continue // leat writes neither empty nor duplicate ids, but another writer might
		}
		if old := c.members[mv.id]; old != nil {
			s.alarms.stop(&old.session)
			c.bytes -= old.bytes()
			delete(c.static, old.instanceID)
		}
		c.seq++
		m := &classicMember{id: mv.id, instanceID: mv.instanceID, clientID: mv.clientID, clientHost: mv.clientHost,
			sessionTimeout: millis(mv.sessionTimeoutMs), rebalanceTimeout: millis(mv.rebalanceTimeoutMs),
			protocols: []JoinProtocol{{v.protocol, mv.subscription}}, assignment: mv.assignment, seq: c.seq, synced: true}
		c.members[m.id] = m
		c.bytes += m.bytes()
		if m.instanceID != "" {
			c.static[m.instanceID] = m.id
		}
		m.session.fire = func(t *tx) { t.expireSession(g, m) }
		s.alarms.set(&m.session, now.Add(m.sessionTimeout))
	}
	switch {
	case len(c.members) == 0:
		c.protocol, c.leader = "", ""
	case c.members[c.leader] == nil:
		// The group had just been downgraded, and its members had yet to rejoin.
		c.state = StatePreparingRebalance
		c.timer.fire = func(t *tx) { t.classicTimer(g) }
		s.alarms.set(&c.timer, now.Add(c.rebalanceTimeout()))
	default:
		c.state = StateStable
	}
}

// ordered returns the members in join order.
func (c *classicGroup) ordered() []*classicMember {
	return slices.SortedFunc(maps.Values(c.members), func(a, b *classicMember) int {
		if a.seq < b.seq {
			return -1
		}
		return 1
	})
}

// rebalanceTimeout returns the longest rebalance timeout of any member.
func (c *classicGroup) rebalanceTimeout() time.Duration {
	var d time.Duration
	for _, m := range c.members {
		d = max(d, m.rebalanceTimeout)
	}
	return d
}

// common returns the protocols supported by every member other than except. It returns nil, meaning
// any protocol, if there is no such member.
func (c *classicGroup) common(except *classicMember) map[string]bool {
	var common map[string]bool
	for _, m := range c.members {
		if m == except {
			continue
		}
		if len(m.protocols) == len(common) && !slices.ContainsFunc(m.protocols, func(p JoinProtocol) bool { return !common[p.Name] }) {
			continue // common case: all members have the same protocols
		}
		next := make(map[string]bool, len(m.protocols))
		for _, p := range m.protocols {
			if common == nil || common[p.Name] {
				next[p.Name] = true
			}
		}
		common = next
	}
	return common
}

// supports reports whether a member with these protocols can join the group, replacing except if it
// is not nil.
func (c *classicGroup) supports(protocolType string, protocols []JoinProtocol, except *classicMember) bool {
	common := c.common(except)
	if common == nil {
		return true
	}
	return protocolType == c.protocolType &&
		slices.ContainsFunc(protocols, func(p JoinProtocol) bool { return common[p.Name] })
}

// selected returns the protocol that most members prefer among those that all support. The first
// member's preference breaks ties.
func (c *classicGroup) selected() string {
	common := c.common(nil)
	votes := make(map[string]int)
	var names []string // in order of preference, starting with the first member
	for _, m := range c.ordered() {
		voted := false
		for _, p := range m.protocols {
			if !common[p.Name] {
				continue
			}
			if !voted {
				votes[p.Name]++
				voted = true
			}
			if !slices.Contains(names, p.Name) {
				names = append(names, p.Name)
			}
		}
	}
	best := ""
	for _, name := range names {
		if best == "" || votes[name] > votes[best] {
			best = name
		}
	}
	return best
}

// subscribed adds the members' subscribed topics to into. It reports false if a subscription cannot
// be decoded.
func (c *classicGroup) subscribed(into map[string]bool) bool {
	for _, m := range c.members {
		for _, p := range m.protocols {
			topics, ok := subscribedTopics(p.Metadata)
			if !ok {
				return false
			}
			for _, topic := range topics {
				into[topic] = true
			}
		}
	}
	return true
}

// metadata returns the member's metadata for a protocol, or nil if the member does not support it.
func (m *classicMember) metadata(protocol string) []byte {
	for _, p := range m.protocols {
		if p.Name == protocol {
			return p.Metadata
		}
	}
	return nil
}

// bytes returns the size of the member's protocols.
func (m *classicMember) bytes() int { return protocolBytes(m.protocols) }

func protocolBytes(protocols []JoinProtocol) int {
	n := 0
	for _, p := range protocols {
		n += len(p.Name) + len(p.Metadata) + recordOverheadBytes
	}
	return n
}

func sameProtocols(a, b []JoinProtocol) bool {
	return slices.EqualFunc(a, b, func(a, b JoinProtocol) bool {
		return a.Name == b.Name && bytes.Equal(a.Metadata, b.Metadata)
	})
}

// asValue returns the group's state as a record value.
func (c *classicGroup) asValue(nowMs int64) *classicValue {
	v := &classicValue{protocolType: c.protocolType, generation: c.generation, protocol: c.protocol, leader: c.leader,
		stateMs: nowMs}
	for _, m := range c.ordered() {
		v.members = append(v.members, classicMemberValue{id: m.id, instanceID: m.instanceID, clientID: m.clientID,
			clientHost: m.clientHost, rebalanceTimeoutMs: int32(m.rebalanceTimeout / time.Millisecond),
			sessionTimeoutMs: int32(m.sessionTimeout / time.Millisecond),
			subscription:     m.metadata(c.protocol), assignment: m.assignment})
	}
	return v
}

// nextGeneration returns the next generation number, which is never negative.
func (c *classicGroup) nextGeneration() int32 {
	if c.generation < 0 || c.generation == math.MaxInt32 {
		return 1
	}
	return c.generation + 1
}

// toClassic converts a group without KIP-848 members to the classic protocol.
func (t *tx) toClassic(g *group) *classicGroup {
	c := g.classicGroup()
	if g.meta != nil || g.assignmentEpoch != 0 || len(g.target) > 0 {
		since := g.emptyMs()
		t.clearConsumer(g)
		t.emit(&classicRecord{g.id, &classicValue{stateMs: since}})
	}
	return c
}

// toConsumer converts a group without classic members to KIP-848, if the group exists.
func (t *tx) toConsumer(id string) {
	if g := t.groups[id]; g != nil {
		t.clearClassic(g)
	}
}

// clearClassic deletes the classic state of a group without members.
func (t *tx) clearClassic(g *group) {
	c := g.classic
	if c == nil {
		return
	}
	for id := range c.pending { // order is irrelevant: this only stops alarms
		t.dropPending(c, id)
	}
	if c.value != nil {
		t.emit(&classicRecord{g.id, nil})
	} else {
		t.dropClassic(g)
	}
}

func (t *tx) dropPending(c *classicGroup, id string) {
	if p := c.pending[id]; p != nil {
		t.alarms.stop(&p.expires)
		delete(c.pending, id)
	}
}

// describeClassic fills in the description of a classic group. As in Kafka, members' metadata and
// assignments are shown only while the group is stable.
func (t *tx) describeClassic(g *group, d *GroupDescription) {
	c := g.classic
	d.Epoch, d.Assignor = c.generation, ""
	if c.value != nil {
		d.AssignmentEpoch = c.value.generation
	}
	if c.state == StateStable {
		d.Assignor = c.protocol
	}
	for _, name := range slices.Sorted(maps.Keys(c.members)) {
		m := c.members[name]
		md := MemberDescription{Member: m.id, InstanceID: m.instanceID, ClientID: m.clientID, ClientHost: m.clientHost,
			Epoch: c.generation, State: MemberUnreleased, RebalanceTimeout: m.rebalanceTimeout, SessionTimeout: m.sessionTimeout}
		if c.state == StateStable {
			md.State = MemberStable
			md.Metadata, md.Assignment = bytes.Clone(m.metadata(c.protocol)), bytes.Clone(m.assignment)
		}
		d.Members = append(d.Members, md)
	}
	d.ReadClassic(t.opts.Topics)
}

// ReadClassic decodes the Metadata and Assignment of a classic group's members into Topics,
// Assigned and Target, if the members are consumers.
func (d *GroupDescription) ReadClassic(topics Topics) {
	if d.ProtocolType != protocolTypeConsumer {
		return
	}
	id := func(name string) TopicID {
		topic, _ := topics.Topic(name)
		return topic.ID
	}
	for i := range d.Members {
		m := &d.Members[i]
		m.Topics, _ = subscribedTopics(m.Metadata)
		m.Assigned = assignedPartitions(m.Assignment, id)
		m.Target = assignedPartitions(m.Assignment, id)
	}
}

// protocolType returns the protocol type of the group's members.
func (g *group) protocolType() string {
	switch g.protocol() {
	case ProtocolConsumer:
		return protocolTypeConsumer
	case ProtocolClassic:
		return g.classic.protocolType
	}
	return ""
}
