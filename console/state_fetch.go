package console

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
)

// fetchSnapshot queries the brokers for a new snapshot. It reuses the slowly changing values of
// before while they are fresh.
func fetchSnapshot(ctx context.Context, client *kgo.Client, before *snapshot) (*snapshot, error) {
	at := time.Now()
	s := &snapshot{At: at, asked: at, topics: make(map[string]*topic), groups: make(map[string]*group)}
	m, err := adminclient.DescribeCluster(ctx, client, probeTimeout, 0)
	if err != nil {
		return nil, err
	}
	s.Cluster, s.Controller, s.hidden = wire.String(m.ClusterID), m.ControllerID, m.Hidden
	for _, b := range m.Nodes() {
		n := newNode(b)
		n.Controller, n.unreachable = n.ID == m.ControllerID, m.Unreachable[n.ID]
		s.Nodes = append(s.Nodes, n)
	}
	s.addTopics(m.Topics)

	// A dead node does not respond, but the responses of the other nodes are still shown.
	whole := ctx
	ctx, cancel := context.WithTimeout(whole, nodeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	var starts, ends adminclient.Offsets
	var dirs []kgo.ResponseShard
	var down []*node
	wg.Go(func() { ends = listOffsets(ctx, client, s.Topics, adminclient.Latest, false) })
	asksSlow := before == nil || s.At.Sub(before.slow) >= slowFreshness || !before.hasSlowFor(s)
	if asksSlow {
		wg.Go(func() { starts = listOffsets(ctx, client, s.Topics, adminclient.Earliest, false) })
		wg.Go(func() {
			dirs = s.askAll(ctx, client, func() kmsg.Request { return kmsg.NewPtrDescribeLogDirsRequest() })
		})
	}
	for _, n := range s.Nodes {
		n.HealthErr = n.unreachable
		if n.HealthErr == nil {
			wg.Go(func() { n.Health, n.HealthErr = askHealth(ctx, client, n.ID) })
		}
	}
	wg.Go(func() { down, s.NodesErr = downNodes(ctx, m) })
	wg.Go(func() { s.visibility = m.Visibility(ctx) })
	var queues []string
	wg.Go(func() { queues = s.addGroups(ctx, client) })
	wg.Wait()
	// Afterwards, because waiting for a leader would delay the connection's other requests.
	ctx, cancel = context.WithTimeout(whole, nodeTimeout)
	defer cancel()
	wg.Go(func() { s.Aggregates, s.AggregatesErr = adminclient.Aggregates(ctx, client, m.Topics, probeTimeout) })
	s.Queues = adminclient.DescribeQueues(ctx, client, queues)
	wg.Wait()
	if err := whole.Err(); err != nil {
		return nil, err
	}
	s.Nodes = append(s.Nodes, down...)
	slices.SortFunc(s.Nodes, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
	if len(s.Nodes) > 1 {
		ctx, cancel := context.WithTimeout(whole, nodeTimeout) // a dead node may have used up the first timeout
		defer cancel()
		s.NodesErr = cmp.Or(s.NodesErr, drainStates(ctx, client, s.Nodes))
	}
	s.hideIncompleteCounts()
	if asksSlow {
		s.slow = s.At
		s.addDirs(dirs)
	} else {
		s.keepSlow(before)
	}
	for _, n := range s.Nodes {
		n.Silent = n.Silent || n.unreachable != nil
	}
	for _, t := range s.Topics {
		t.addOffsets(starts, ends)
	}
	s.removeElections()
	s.countLag(whole, client)
	s.explainGaps()
	s.Outage = m.Outage(s.visibility)
	s.took = time.Since(s.At)
	return s, nil
}

func askHealth(ctx context.Context, client *kgo.Client, node int32) (adminclient.Health, error) {
	values, err := adminclient.OwnProperties(ctx, client, node, adminclient.HealthProperties...)
	if err != nil {
		return adminclient.Health{}, err
	}
	return adminclient.ParseHealth(values)
}

// askAll sends a request to each of the nodes concurrently. It does not wait for those that are unreachable.
func (s *snapshot) askAll(ctx context.Context, client *kgo.Client, request func() kmsg.Request) []kgo.ResponseShard {
	shards := make([]kgo.ResponseShard, len(s.Nodes))
	var wg sync.WaitGroup
	for i, n := range s.Nodes {
		shard := &shards[i]
		shard.Meta.NodeID, shard.Err = n.ID, n.unreachable
		if shard.Err == nil {
			wg.Go(func() { shard.Resp, shard.Err = client.Broker(int(n.ID)).RetriableRequest(ctx, request()) })
		}
	}
	wg.Wait()
	return shards
}

// addOffsets sets the offsets of the partitions and the totals. If starts is nil, it keeps the
// current log start offsets.
func (t *topic) addOffsets(starts, ends adminclient.Offsets) {
	if t.Err != nil {
		t.Records, t.Bytes, t.ends = unknown, unknown, unknown
	}
	for _, p := range t.Partitions {
		end := ends.Of(t.Name, p.Number)
		p.End, t.offsetsErr = end.Offset(), cmp.Or(t.offsetsErr, end.Err)
		if starts != nil {
			start := starts.Of(t.Name, p.Number)
			p.Start, t.offsetsErr = start.Offset(), cmp.Or(t.offsetsErr, start.Err)
		} else if p.Start < 0 {
			t.offsetsErr = cmp.Or(t.offsetsErr, errIncomplete)
		}
		t.Records, t.Bytes, t.ends = sum(t.Records, p.Records()), sum(t.Bytes, p.Bytes), sum(t.ends, p.End)
	}
}

func newNode(b adminclient.Node) *node {
	n := &node{ID: b.ID, Addr: hostPort(b.Host, b.Port), Rack: wire.String(b.Rack), Leaders: b.Leaders, Replicas: b.Replicas,
		Bytes: unknown, Total: unknown, Usable: unknown}
	if n.Addr == inprocess.Addr {
		n.Addr = "this process"
	}
	return n
}

func (s *snapshot) addTopics(all []kmsg.MetadataResponseTopic) {
	placements := make(placements)
	for i := range all {
		d := &all[i]
		if d.Topic == nil { // only in responses to requests by topic id
			continue
		}
		t := &topic{Name: *d.Topic, ID: d.TopicID, Internal: d.IsInternal || strings.HasPrefix(*d.Topic, "__"), Err: kerr.ErrorForCode(d.ErrorCode)}
		partitions := make([]partition, len(d.Partitions))
		t.Partitions = make([]*partition, len(d.Partitions))
		for j := range d.Partitions {
			p := &d.Partitions[j]
			partitions[j] = partition{Number: p.Partition, Leader: p.Leader, Epoch: p.LeaderEpoch, on: placements.of(p.Replicas, p.ISR), Start: unknown, End: unknown, Bytes: unknown}
			t.Partitions[j] = &partitions[j]
			t.Replicas = max(t.Replicas, len(p.Replicas))
		}
		slices.SortFunc(t.Partitions, func(a, b *partition) int { return cmp.Compare(a.Number, b.Number) })
		if n := len(t.Partitions); t.Err == nil && (n == 0 || int(t.Partitions[n-1].Number) != n-1) {
			t.Err = errIncomplete
		}
		s.Topics = append(s.Topics, t)
		s.topics[t.Name] = t
	}
	slices.SortFunc(s.Topics, func(a, b *topic) int { return strings.Compare(a.Name, b.Name) })
}

// placements interns placements by their node ids.
type placements map[string]*placement

func (m placements) of(replicas, inSync []int32) *placement {
	var buf [64]byte
	key := binary.AppendUvarint(buf[:0], uint64(len(replicas)))
	for _, nodes := range [...][]int32{replicas, inSync} {
		for _, id := range nodes {
			key = binary.AppendVarint(key, int64(id))
		}
	}
	p := m[string(key)]
	if p == nil {
		p = &placement{replicas, inSync}
		m[string(key)] = p
	}
	return p
}

// hasSlowFor reports whether s has the log start offset of every partition that has a leader in next.
func (s *snapshot) hasSlowFor(next *snapshot) bool {
	for _, t := range next.Topics {
		was := s.topics[t.Name]
		if was == nil || was.ID != t.ID || len(was.Partitions) != len(t.Partitions) {
			return false
		}
		for i, p := range t.Partitions {
			if p.Leader >= 0 && was.Partitions[i].Start < 0 {
				return false
			}
		}
	}
	return true
}

// keepSlow copies the slowly changing values from before.
func (s *snapshot) keepSlow(before *snapshot) {
	s.slow = before.slow
	for _, n := range s.Nodes {
		if at := slices.IndexFunc(before.Nodes, func(b *node) bool { return b.ID == n.ID }); at >= 0 {
			b := before.Nodes[at]
			n.Silent, n.DirErr, n.DirsErr, n.Bytes, n.Total, n.Usable = b.Silent, b.DirErr, b.DirsErr, b.Bytes, b.Total, b.Usable
		}
	}
	for _, t := range s.Topics {
		was := before.topics[t.Name] // see hasSlowFor
		for i, p := range t.Partitions {
			p.Start, p.Bytes = was.Partitions[i].Start, was.Partitions[i].Bytes
		}
	}
}

// addDirs adds the DescribeLogDirs responses.
func (s *snapshot) addDirs(shards []kgo.ResponseShard) {
	for _, n := range s.Nodes {
		at := slices.IndexFunc(shards, func(shard kgo.ResponseShard) bool { return shard.Meta.NodeID == n.ID })
		switch {
		case n.Down:
		case at < 0:
			n.DirsErr = errIncomplete
		case shards[at].Err != nil:
			n.Silent, n.DirsErr = true, shards[at].Err
		default:
			s.addDirsOf(n, shards[at].Resp.(*kmsg.DescribeLogDirsResponse))
		}
	}
}

func (s *snapshot) addDirsOf(n *node, resp *kmsg.DescribeLogDirsResponse) {
	n.DirsErr = kerr.ErrorForCode(resp.ErrorCode)
	if len(resp.Dirs) == 0 {
		n.DirsErr = cmp.Or(n.DirsErr, errIncomplete)
		return
	}
	bytes, replicas := int64(0), 0
	for i := range resp.Dirs {
		d := &resp.Dirs[i]
		n.DirErr = cmp.Or(n.DirErr, kerr.ErrorForCode(d.ErrorCode))
		if d.TotalBytes > 0 {
			n.Total, n.Usable = max(n.Total, 0)+d.TotalBytes, max(n.Usable, 0)+d.UsableBytes
		}
		for j := range d.Topics {
			for _, one := range d.Topics[j].Partitions {
				bytes += one.Size
				if p := s.find(base.TopicPartition{Topic: d.Topics[j].Topic, Partition: one.Partition}); p != nil {
					p.Bytes = max(p.Bytes, one.Size)
					replicas++
				}
			}
		}
	}
	if n.DirErr == nil && replicas >= n.Replicas {
		n.Bytes = bytes
	}
}

// hideIncompleteCounts marks the nodes' partition counts as unknown unless the metadata describes every
// partition.
func (s *snapshot) hideIncompleteCounts() {
	if s.HidesTopics() || slices.ContainsFunc(s.Topics, func(t *topic) bool {
		return t.Err != nil || slices.ContainsFunc(t.Partitions, func(p *partition) bool { return len(p.on.replicas) == 0 })
	}) {
		for _, n := range s.Nodes {
			n.Leaders, n.Replicas = unknown, unknown
		}
	}
}

// downNodes returns the fenced nodes. It returns no error if the brokers cannot list them.
func downNodes(ctx context.Context, m *adminclient.Cluster) (down []*node, err error) {
	fenced, err := m.Fenced(ctx)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return nil, nil
	case errors.Is(err, adminclient.ErrNoResult):
		return nil, errIncomplete
	}
	for _, b := range fenced {
		n := newNode(b)
		n.Down = true
		down = append(down, n)
	}
	return down, err
}

// addGroups adds the groups and their committed offsets, except for the queues, whose sorted names it returns.
func (s *snapshot) addGroups(ctx context.Context, client *kgo.Client) (queues []string) {
	// No node lists the groups of a partition that has no leader.
	if t := s.topics["__consumer_offsets"]; t != nil && slices.ContainsFunc(t.Partitions, func(p *partition) bool { return p.Leader < 0 }) {
		s.GroupsErr = kerr.CoordinatorNotAvailable
	}
	coordinated := make(map[int32][]string) // by coordinator
	for _, shard := range s.askAll(ctx, client, func() kmsg.Request { return kmsg.NewPtrListGroupsRequest() }) {
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		if err := shard.Err; err != nil || !ok {
			s.GroupsErr = cmp.Or(s.GroupsErr, err, errIncomplete)
			continue
		}
		s.GroupsErr = cmp.Or(s.GroupsErr, kerr.ErrorForCode(resp.ErrorCode))
		for i := range resp.Groups {
			g := &resp.Groups[i]
			if g.ProtocolType == adminclient.ShareGroup {
				queues = append(queues, g.Group)
			} else if _, twice := s.groups[g.Group]; !twice {
				s.groups[g.Group] = &group{Name: g.Group, State: g.GroupState, Type: g.GroupType, Err: errIncomplete, commits: make(commits)}
				coordinated[shard.Meta.NodeID] = append(coordinated[shard.Meta.NodeID], g.Group)
			}
		}
	}
	slices.Sort(queues)
	queues = slices.Compact(queues)
	for _, name := range slices.Sorted(maps.Keys(s.groups)) {
		s.Groups = append(s.Groups, s.groups[name])
	}
	// The node that lists a group is its coordinator. Query it directly, because kgo would also
	// fetch and cache the metadata of the groups' topics.
	var left []string
	for id, names := range coordinated {
		s.addAssignedTopics(ctx, client.Broker(int(id)), names)
		result, err := client.Broker(int(id)).RetriableRequest(ctx, adminclient.OffsetsRequest(names...))
		resp, ok := result.(*kmsg.OffsetFetchResponse)
		if err != nil || !ok || resp.Version < 8 { // older versions support only one group
			left = append(left, names...)
			continue
		}
		s.addCommits(resp)
		for _, name := range names {
			if kerr.IsRetriable(s.groups[name].Err) {
				left = append(left, name)
			}
		}
	}
	if len(left) == 0 {
		return queues
	}
	for _, shard := range client.RequestSharded(ctx, adminclient.OffsetsRequest(left...)) {
		if resp, ok := shard.Resp.(*kmsg.OffsetFetchResponse); ok && shard.Err == nil {
			s.addCommits(resp)
		} else if asked, ok := shard.Req.(*kmsg.OffsetFetchRequest); ok {
			for i := range asked.Groups {
				s.groups[asked.Groups[i].Group].Err = cmp.Or(shard.Err, errIncomplete)
			}
		}
	}
	return queues
}

func (s *snapshot) addCommits(resp *kmsg.OffsetFetchResponse) {
	for i := range resp.Groups {
		if g := s.groups[resp.Groups[i].Group]; g != nil {
			g.Err = cmp.Or(kerr.ErrorForCode(resp.ErrorCode), kerr.ErrorForCode(resp.Groups[i].ErrorCode))
			g.Omits = wire.Omits(&resp.Groups[i].UnknownTags)
			g.addCommits(resp.Groups[i].Topics)
		}
	}
}

func (g *group) addCommits(topics []kmsg.OffsetFetchResponseGroupTopic) {
	for i := range topics {
		t := &topics[i]
		if len(t.Partitions) == 0 {
			g.Err = cmp.Or(g.Err, errIncomplete)
		}
		list := make([]commit, 0, len(t.Partitions))
		for j := range t.Partitions {
			if p := &t.Partitions[j]; p.ErrorCode != 0 {
				g.Err = cmp.Or(g.Err, kerr.ErrorForCode(p.ErrorCode))
			} else if p.Offset >= 0 {
				list = append(list, commit{p.Partition, p.Offset})
				g.addMirrorStatus(base.TopicPartition{Topic: t.Topic, Partition: p.Partition}, p.Offset, wire.String(p.Metadata))
			}
		}
		if len(list) > 0 {
			slices.SortFunc(list, func(a, b commit) int { return cmp.Compare(a.partition, b.partition) })
			g.commits[t.Topic] = list
		}
	}
}

// find returns a partition, or nil if it does not exist.
func (s *snapshot) find(tp base.TopicPartition) *partition {
	t := s.topics[tp.Topic]
	if t == nil {
		return nil
	}
	at, ok := slices.BinarySearchFunc(t.Partitions, tp.Partition, func(a *partition, n int32) int { return cmp.Compare(a.Number, n) })
	if !ok {
		return nil
	}
	return t.Partitions[at]
}
