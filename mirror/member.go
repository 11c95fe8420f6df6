package mirror

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// leaveTimeout bounds leaving the group. Without it, the session expires.
const leaveTimeout = time.Second

// member is a mirror's membership of its source group, with the classic protocol. The group's leader is the active
// mirror, and assigns every partition to itself. A coordinator keeps its leader until that member leaves.
//
// A member that is cut off stays active until the coordinator responds, but copies at most one more round: it cannot commit.
type member struct {
	source   *cluster
	group    string
	protocol string // depends on the topics, so that a mirror cannot be the standby of a different one
	topics   []string
	doubt    chan struct{} // asks for a heartbeat; never closed
	window   window        // of commit, whose calls do not overlap

	// Only run uses these.
	session   time.Duration // the timeout of the last join
	extension extension

	mu         sync.Mutex
	id         string
	generation int32
}

func newMember(source *cluster, cfg *Config) *member {
	h := fnv.New32a()
	fmt.Fprint(h, cfg.Topics) // sorted by key
	return &member{source: source, group: mirrorstate.SourcePrefix + cfg.Name, protocol: fmt.Sprintf("mirror-%08x", h.Sum32()), topics: cfg.sourceTopics(),
		doubt: make(chan struct{}, 1), window: newWindow(commitBytesMax)}
}

// run keeps the membership until ctx ends. It reports the role and the error after each request. A signal on flushed
// ends the pause after a fault that needs an operator.
func (m *member) run(ctx context.Context, flushed <-chan struct{}, report func(Role, error)) {
	role, joined := Joining, false
	retry := base.NewBackoff(base.SystemClock{}, retryMin, heartbeatInterval)
	lasting := base.NewBackoff(base.SystemClock{}, retryMin, m.source.pace.heartbeat()) // for faults that need an operator
	for {
		var err error
		joined = joined && m.session <= m.sessionTimeout()
		if joined { // a join ends an extension
			err = m.heartbeat(ctx)
		} else if now, failed := m.join(ctx); failed != nil {
			err = failed
		} else {
			role, joined = now, true
		}
		switch {
		case ctx.Err() != nil:
			return
		case isAny(err, kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.MemberIDRequired):
			joined = false
			continue
		case isAny(err, kerr.UnknownMemberID, kerr.GroupIDNotFound):
			role, joined = Joining, false
			m.setIdentity("", -1)
		case errors.Is(err, kerr.InvalidSessionTimeout):
			m.extension.timeout -= m.extension.timeout / 4
		case errors.Is(err, kerr.InconsistentGroupProtocol):
			err = fmt.Errorf("%w: %w", settingError("another member has the same name and different topics"), err)
		}
		report(role, m.source.groupError(m.group, err))
		if err != nil {
			pause, early := retry, (<-chan struct{})(nil)
			if needsOperator(err) {
				pause, early = lasting, flushed
			}
			if pause.Wait(ctx, early) != nil {
				return
			}
			continue
		}
		retry.Reset()
		lasting.Reset()
		select {
		case <-time.After(m.source.pace.heartbeat()):
		case <-m.doubt:
		case <-ctx.Done():
			return
		}
	}
}

func (m *member) join(ctx context.Context) (Role, error) {
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Topics = m.topics
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.ProtocolType = m.group, "consumer"
	req.MemberID, _ = m.identity()
	m.session = m.sessionTimeout()
	req.SessionTimeoutMillis = int32(m.session.Milliseconds())
	req.RebalanceTimeoutMillis = req.SessionTimeoutMillis
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: m.protocol, Metadata: subscription.AppendTo(nil)}}
	joined, err := req.RequestWith(ctx, m.source.admin) // waits for the other members
	if err != nil {
		return Joining, err
	}
	err = kerr.ErrorForCode(joined.ErrorCode)
	if err == nil || err == kerr.MemberIDRequired {
		m.setIdentity(joined.MemberID, joined.Generation)
	}
	if err != nil {
		return Joining, err
	}

	role, sync := Standby, kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = m.group, joined.MemberID, joined.Generation
	sync.ProtocolType, sync.Protocol = &req.ProtocolType, &m.protocol
	if joined.LeaderID == joined.MemberID {
		role = Active
		sync.GroupAssignment, err = m.assign(ctx, joined)
		if err != nil {
			return Joining, err
		}
	}
	synced, err := sync.RequestWith(ctx, m.source.admin)
	if err != nil {
		return Joining, err
	}
	return role, kerr.ErrorForCode(synced.ErrorCode)
}

// assign returns the assignment, which only tools read.
func (m *member) assign(ctx context.Context, joined *kmsg.JoinGroupResponse) (all []kmsg.SyncGroupRequestGroupAssignment, _ error) {
	topics, err := m.source.list(ctx, m.topics)
	if err != nil {
		return nil, err
	}
	for _, other := range joined.Members {
		assignment := kmsg.NewConsumerMemberAssignment()
		for _, name := range m.topics {
			if t := topics[name]; other.MemberID == joined.MemberID && t.err == nil {
				owned := kmsg.ConsumerMemberAssignmentTopic{Topic: name}
				for n := range t.partitions() {
					owned.Partitions = append(owned.Partitions, n)
				}
				assignment.Topics = append(assignment.Topics, owned)
			}
		}
		all = append(all, kmsg.SyncGroupRequestGroupAssignment{MemberID: other.MemberID, MemberAssignment: assignment.AppendTo(nil)})
	}
	return all, nil
}

func (m *member) heartbeat(ctx context.Context) error {
	defer m.timeHeartbeat(time.Now())
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group = m.group
	req.MemberID, req.Generation = m.identity()
	resp, err := request[*kmsg.HeartbeatResponse](ctx, m.source.admin, req)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

// commit commits offsets as this member, and returns the errors of those that may have failed.
func (m *member) commit(ctx context.Context, offsets map[base.TopicPartition]commit) map[base.TopicPartition]error {
	failed := make(map[base.TopicPartition]error)
	var outage error
	for part := range splitCommits(m.group, offsets, &m.window) {
		if outage != nil {
			for tp := range part {
				failed[tp] = outage
			}
			continue
		}
		for tp, err := range m.commitPart(ctx, part) {
			failed[tp] = err
			if !isAny(err, kerr.UnknownTopicOrPartition, kerr.TopicAuthorizationFailed, kerr.OffsetMetadataTooLarge) {
				outage = err
			}
		}
	}
	if outage != nil {
		m.window.reset()
	}
	return failed
}

func (m *member) commitPart(ctx context.Context, offsets map[base.TopicPartition]commit) (failed map[base.TopicPartition]error) {
	_ = retryWhile(ctx, func() error { // failed has the errors
		req := kmsg.NewPtrOffsetCommitRequest()
		req.Group = m.group
		req.MemberID, req.Generation = m.identity()
		if req.Generation < 0 {
			req.Generation = 0 // an empty group would accept a commit without a generation
		}
		failed = m.source.commit(ctx, req, offsets)
		for _, err := range failed {
			if isAny(err, kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.GroupIDNotFound) {
				base.Signal(m.doubt)
			}
			return err // an error of the group is the same for all
		}
		return nil
	}, kerr.RebalanceInProgress, kerr.IllegalGeneration)
	return failed
}

// leave lets a standby take over at once.
func (m *member) leave(ctx context.Context) error {
	id, _ := m.identity()
	if id == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group, req.MemberID, req.Members = m.group, id, []kmsg.LeaveGroupRequestMember{{MemberID: id}}
	resp, err := req.RequestWith(ctx, m.source.admin)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (m *member) identity() (id string, generation int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.id, m.generation
}

func (m *member) setIdentity(id string, generation int32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.id, m.generation = id, generation
}
