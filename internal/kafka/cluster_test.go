package kafka

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/accesstest"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire/properties"
)

// fakeCluster is three nodes, each with a listener, and their shared metadata. There is no
// automatic replication: tests move leaders and copy records to followers.
type fakeCluster struct {
	nodes []*fakeNode

	mu          sync.Mutex
	topics      []*fakeTopic
	coordinator int32
	loading     bool
	moving      []kafkatype.OngoingReassignment
	draining    map[int32]bool
	configs     map[configResource]map[string]string // of nodes and groups
	factor      int
	book        *access.Book
	makesTopics bool           // result of MakesTopics; set only while no request is in flight
	refusal     error          // result of Authorize; set only while no request is in flight
	deposed     map[int32]bool // nodes whose Append and ReadBarrier find that leadership is lost
	barrier     func()         // called by ReadBarrier, if set
	lookUp      func()         // called by RecordForTime, if set
}

type fakeTopic struct {
	name  string
	id    [16]byte
	parts []*fakePartition
	gone  bool
	props map[string]string
}

// fakePartition is a partition. All partitions of a topic share one shard.
type fakePartition struct {
	kafkatype.Placement
	replicas map[int32]*fakeReplica
}

type fakeReplica struct {
	*store.Partition
	cluster   *fakeCluster
	reads     atomic.Int32
	epochEnds []base.Offset // by epoch, excluding the current one
	mu        sync.Mutex
	watchers  []chan<- struct{}
}

func (r *fakeReplica) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	r.reads.Add(1)
	return r.Partition.Read(f, from, maxBytes)
}

func (r *fakeReplica) RecordForTime(_ *recordbatch.Decompressor, ms int64, _ bool) (base.Offset, int64, bool, error) {
	r.cluster.mu.Lock()
	lookUp := r.cluster.lookUp
	r.cluster.mu.Unlock()
	if lookUp != nil {
		lookUp()
	}
	at, found, err := r.OffsetForTime(0, ms)
	return at, ms, found, err
}

func (r *fakeReplica) EpochEnd(epoch base.LeaderEpoch) (base.LeaderEpoch, base.Offset, error) {
	if epoch < 0 {
		return -1, -1, nil
	}
	if int(epoch) < len(r.epochEnds) {
		return epoch, r.epochEnds[epoch], nil
	}
	return base.LeaderEpoch(len(r.epochEnds)), r.HighWatermark(), nil
}

func (r *fakeReplica) Producers(context.Context) ([]kafkatype.ProducerState, error) {
	list, err := r.Partition.Producers()
	var states []kafkatype.ProducerState
	for _, p := range list {
		states = append(states, kafkatype.ProducerState(p))
	}
	return states, err
}

func (r *fakeReplica) Watch(c chan<- struct{}) {
	r.Partition.Watch(c)
	r.mu.Lock()
	r.watchers = append(r.watchers, c)
	r.mu.Unlock()
}

func (r *fakeReplica) Unwatch(c chan<- struct{}) {
	r.Partition.Unwatch(c)
	r.mu.Lock()
	if i := slices.Index(r.watchers, c); i >= 0 {
		r.watchers = slices.Delete(r.watchers, i, i+1)
	}
	r.mu.Unlock()
}

func (r *fakeReplica) wake() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.watchers {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// fakeNode is the Backend of one node of a fakeCluster.
type fakeNode struct {
	emptyShares
	cluster *fakeCluster
	id      int32
	rack    string
	store   *store.Store
	server  *Server
	addr    string
}

var _ Backend = (*fakeNode)(nil)

func newFakeCluster(t testing.TB, limits Limits) *fakeCluster {
	fc := &fakeCluster{book: access.NewBook(new(accesstest.Store)), coordinator: 2, deposed: make(map[int32]bool), draining: make(map[int32]bool), configs: make(map[configResource]map[string]string)}
	for i := range int32(3) {
		n := &fakeNode{cluster: fc, id: i + 1, rack: string(rune('a' + i))}
		fc.nodes = append(fc.nodes, n)
		var err error
		n.store, err = store.Open(db.Options{Dir: "node", FS: db.NewMemFS()})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, n.store.Close()) })
		n.server, err = NewServer(n, Options{Limits: limits})
		require.NoError(t, err)
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		n.addr = ln.Addr().String()
		ended := make(chan error, 1)
		go func() { ended <- n.server.Serve(context.Background(), ln) }()
		t.Cleanup(func() {
			n.server.Close()
			require.NoError(t, <-ended)
			sessions, partitions := n.server.sessions.count()
			require.Zero(t, sessions, "leaked fetch sessions")
			require.Zero(t, partitions, "leaked fetch session partitions")
			require.True(t, n.server.responses.try(n.server.limits.MemoryBytes), "leaked response memory")
			require.True(t, n.server.requests.try(n.server.limits.MemoryBytes), "leaked request memory")
		})
	}
	return fc
}

// addTopic creates a topic whose partitions node 1 leads in epoch 0, with replicas on the first rf
// nodes.
func (fc *fakeCluster) addTopic(t testing.TB, name string, partitions, rf int) *fakeTopic {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	topic := &fakeTopic{name: name, props: map[string]string{"cleanup.policy": "delete"}}
	binary.BigEndian.PutUint32(topic.id[12:], uint32(len(fc.topics)+1))
	for i := range partitions {
		p := &fakePartition{replicas: make(map[int32]*fakeReplica)}
		p.Leader = 1
		for n := range rf {
			id := fc.nodes[n].id
			sp, err := fc.nodes[n].store.Partition(base.PartitionID(1 + len(fc.topics)*1000 + i))
			require.NoError(t, err)
			p.replicas[id] = &fakeReplica{Partition: sp, cluster: fc}
			p.Replicas, p.InSync = append(p.Replicas, id), append(p.InSync, id)
		}
		topic.parts = append(topic.parts, p)
	}
	fc.topics = append(fc.topics, topic)
	return topic
}

// lead makes a node the leader of a partition, in the next epoch.
func (fc *fakeCluster) lead(t *fakeTopic, partition, node int32) {
	fc.mu.Lock()
	p := t.parts[partition]
	for _, r := range p.replicas {
		r.epochEnds = append(r.epochEnds, p.replicas[p.Replicas[0]].HighWatermark())
	}
	p.Leader = node
	p.Epoch++
	fc.mu.Unlock()
	for _, r := range p.replicas {
		r.wake()
	}
}

// replicate catches a follower up with the leader.
func (fc *fakeCluster) replicate(t testing.TB, topic *fakeTopic, partition, node int32) {
	fc.mu.Lock()
	p := topic.parts[partition]
	from, to := p.replicas[p.Replicas[0]], p.replicas[node]
	fc.mu.Unlock()
	var f storetype.Fetch
	require.NoError(t, from.Read(&f, to.HighWatermark(), 1<<30))
	for _, b := range f.Batches {
		b = slices.Clone(b)
		h, err := recordbatch.ParseHeader(b)
		require.NoError(t, err)
		a := &storetype.Append{Partition: to.Partition, Batch: b, Header: h}
		require.NoError(t, fc.nodes[node-1].store.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		require.NoError(t, a.Err)
	}
}

func (n *fakeNode) Code(error) kafkatype.Code  { return kafkatype.UnknownServerError }
func (n *fakeNode) Text(err error) string      { return err.Error() }
func (n *fakeNode) CheckNewTopic(string) error { return nil }
func (n *fakeNode) Clock() base.Clock          { return base.SystemClock{} }
func (n *fakeNode) Book() *access.Book         { return n.cluster.book }
func (n *fakeNode) MakesTopics() bool          { return n.cluster.makesTopics }
func (n *fakeNode) NodeID() int32              { return n.id }
func (n *fakeNode) NodeConfig() []kafkatype.ConfigEntry {
	return []kafkatype.ConfigEntry{kafkatype.StaticConfig("broker.rack", n.rack, "")}
}

func (n *fakeNode) Membership() kafkatype.Membership { return n.cluster }

// Authorize denies every client while fc.refusal is set.
func (fc *fakeCluster) Authorize(*tls.ConnectionState) error { return fc.refusal }

// Member knows nodes 1 to 3, each of which has one shard until it is drained.
func (fc *fakeCluster) Member(node int32) (kafkatype.Member, bool) {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	m := kafkatype.Member{Draining: fc.draining[node], RaftAddr: fmt.Sprintf("node-%d:7001", node)}
	if !m.Draining {
		m.Shards = 1
	}
	return m, node >= 1 && node <= 3
}

func (fc *fakeCluster) SetDraining(_ context.Context, node int32, draining bool) error {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	fc.draining[node] = draining
	return nil
}

func (fc *fakeCluster) ReplicationFactor() int {
	fc.mu.Lock()
	defer fc.mu.Unlock()
	return fc.factor
}

func (fc *fakeCluster) SetReplicationFactor(_ context.Context, factor int) error {
	if factor > len(fc.nodes) {
		return kafkatype.Errorf(kafkatype.InvalidReplicationFactor, "there are %d nodes", len(fc.nodes))
	}
	fc.mu.Lock()
	defer fc.mu.Unlock()
	fc.factor = factor
	return nil
}

func (fc *fakeCluster) Remove(_ context.Context, node int32) error {
	switch m, ok := fc.Member(node); {
	case !ok:
		return kafkatype.Errorf(kafkatype.BrokerIDNotRegistered, "there is no node %d", node)
	case m.Shards > 0:
		return kafkatype.Errorf(kafkatype.InvalidRequest, "node %d has replicas", node)
	}
	return nil
}

func (n *fakeNode) Cluster() kafkatype.Cluster {
	c := kafkatype.Cluster{ID: "fake", Controller: 3}
	for _, o := range n.cluster.nodes {
		node := kafkatype.Node{ID: o.id, Rack: o.rack}
		if o != n { // a node leaves its own address to the listener
			host, port, err := splitAddr(o.addr)
			if err != nil {
				panic(err)
			}
			node.Host, node.Port = host, port
		}
		c.Nodes = append(c.Nodes, node)
	}
	return c
}

func (n *fakeNode) LogDir(context.Context) (kafkatype.LogDir, error) {
	return kafkatype.LogDir{Path: fmt.Sprintf("/data/%d", n.id), TotalBytes: 100, UsableBytes: 50}, nil
}

func (n *fakeNode) find(match func(*fakeTopic) bool) Topic {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for _, t := range n.cluster.topics {
		if !t.gone && match(t) {
			return nodeTopic{n, t}
		}
	}
	return nil
}

func (n *fakeNode) Topic(name string) Topic {
	return n.find(func(t *fakeTopic) bool { return t.name == name })
}

func (n *fakeNode) TopicByID(id [16]byte) Topic {
	return n.find(func(t *fakeTopic) bool { return t.id == id })
}

func (n *fakeNode) Topics() (all []Topic) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for _, t := range n.cluster.topics {
		all = append(all, nodeTopic{n, t})
	}
	slices.SortFunc(all, func(a, b Topic) int { return slices.Compare([]byte(a.Name()), []byte(b.Name())) })
	return all
}

func (n *fakeNode) UseTopic(context.Context, string, bool) (Topic, error) {
	return nil, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "no topics are made")
}

func (n *fakeNode) CreateTopic(_ context.Context, t NewTopic, _ bool) (CreatedTopic, error) {
	return CreatedTopic{}, kafkatype.Errorf(kafkatype.PolicyViolation, "no topics are made: %+v", t)
}

func (n *fakeNode) DeleteTopic(context.Context, Topic, bool) error {
	return kafkatype.Errorf(kafkatype.PolicyViolation, "no topics are deleted")
}

func (n *fakeNode) AddPartitions(context.Context, string, int32, [][]int32, bool) error {
	return kafkatype.Errorf(kafkatype.PolicyViolation, "no partitions are made")
}

func (n *fakeNode) AlterConfigs(_ context.Context, kind kmsg.ConfigResourceType, name string, a ConfigAlteration) error {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	set := n.cluster.configs
	r := configResource{kind, name}
	if kind == kmsg.ConfigResourceTypeTopic {
		i := slices.IndexFunc(n.cluster.topics, func(t *fakeTopic) bool { return t.name == name })
		if i < 0 {
			return kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "no topic %q", name)
		}
		set = map[configResource]map[string]string{r: n.cluster.topics[i].props}
		if a.Replace {
			clear(set[r])
		}
	}
	for _, c := range a.Changes {
		if kind == kmsg.ConfigResourceTypeBroker && properties.Node(c.Name) == nil {
			return kafkatype.Errorf(kafkatype.InvalidRequest, "nodes cannot be given %q", c.Name)
		}
	}
	if a.ValidateOnly {
		return nil
	}
	if set[r] == nil {
		set[r] = make(map[string]string)
	}
	for _, c := range a.Changes {
		set[r][c.Name] = fmt.Sprint(c.Op, c.Value)
		if c.Op == ConfigDelete && kind != kmsg.ConfigResourceTypeTopic {
			delete(set[r], c.Name)
		}
	}
	return nil
}

func (n *fakeNode) Configs(kind kmsg.ConfigResourceType, name string) (all []kafkatype.ConfigEntry, err error) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for p, v := range n.cluster.configs[configResource{kind, name}] {
		all = append(all, kafkatype.NewConfigEntry(p, v, kmsg.ConfigSourceDynamicBrokerConfig))
	}
	return all, nil
}

func (n *fakeNode) Configured(kind kmsg.ConfigResourceType) (names []string) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for r, set := range n.cluster.configs {
		if r.kind == kind && len(set) > 0 {
			names = append(names, r.name)
		}
	}
	slices.Sort(names)
	return names
}

func (n *fakeNode) DeleteRecords(_ context.Context, t Topic, partition int32, _ base.Offset) (base.Offset, error) {
	at, err := t.Locate(partition)
	if err != nil {
		return 0, err
	}
	return at.Replica.LogStart(), nil
}

func (n *fakeNode) isDeposed() bool {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	return n.cluster.deposed[n.id]
}

func (n *fakeNode) Append(_ context.Context, appends []*kafkatype.Append, _ time.Duration, hooks storetype.AppendHooks) error {
	if n.isDeposed() {
		hooks.Enqueued()
		for _, a := range appends {
			a.Err = &kafkatype.NotLeaderError{Leader: 2, Epoch: 9}
		}
		return nil
	}
	var list []*storetype.Append
	for _, a := range appends {
		a.Partition = a.Replica.(*fakeReplica).Partition
		list = append(list, &a.Append)
	}
	return n.store.Append(list, hooks)
}

func (n *fakeNode) SettleLeaders(context.Context) {}

func (n *fakeNode) ReadBarrier(_ context.Context, replicas []kafkatype.Replica) []error {
	n.cluster.mu.Lock()
	barrier := n.cluster.barrier
	n.cluster.mu.Unlock()
	if barrier != nil {
		barrier()
	}
	if !n.isDeposed() {
		return nil
	}
	errs := make([]error, len(replicas))
	errs[0] = &kafkatype.NotLeaderError{Leader: 2, Epoch: 9}
	return errs
}

func (n *fakeNode) NewProducerID(context.Context) (int64, error) { return 1000, nil }

func (n *fakeNode) Coordinator(context.Context, string) (int32, error) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	if n.cluster.coordinator == kafkatype.NoNode {
		return kafkatype.NoNode, kafkatype.ErrCoordinatorNotAvailable
	}
	return n.cluster.coordinator, nil
}

// ServeGroup supports only Heartbeat.
func (n *fakeNode) ServeGroup(_ context.Context, _ Client, req kmsg.Request) kmsg.Response {
	resp := kmsg.NewPtrHeartbeatResponse()
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	var err error
	switch {
	case n.cluster.coordinator != n.id:
		err = kafkatype.ErrNotCoordinator
	case n.cluster.loading:
		err = kafkatype.ErrCoordinatorLoading
	}
	code, _ := kafkatype.CodeOf(err)
	resp.ErrorCode = int16(code)
	_ = req.(*kmsg.HeartbeatRequest)
	return resp
}

func (n *fakeNode) ElectLeaders(_ context.Context, kind kafkatype.ElectionType, partitions []kafkatype.TopicPartition, _ time.Duration) ([]kafkatype.PartitionResult, error) {
	if kind == kafkatype.UncleanElection {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "a majority decides here")
	}
	var results []kafkatype.PartitionResult
	all := partitions == nil
	for _, t := range n.cluster.topics {
		for i, p := range (nodeTopic{n, t}).Placements() {
			tp := kafkatype.TopicPartition{Topic: t.name, Partition: int32(i)}
			switch {
			case !all && !slices.Contains(partitions, tp):
			case p.Leader != p.Replicas[0]:
				n.cluster.lead(t, int32(i), p.Replicas[0])
				results = append(results, kafkatype.PartitionResult{TopicPartition: tp, Err: nil})
			case !all:
				results = append(results, kafkatype.PartitionResult{TopicPartition: tp, Err: kafkatype.Errorf(kafkatype.ElectionNotNeeded, "node %d leads", p.Leader)})
			}
		}
	}
	return results, nil
}

// AlterReassignments treats the partitions of a topic as one shard.
func (n *fakeNode) AlterReassignments(_ context.Context, list []kafkatype.Reassignment, o kafkatype.ReassignOptions) ([]error, error) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	each := make([]error, len(list))
	for i, r := range list {
		var topic *fakeTopic
		for _, t := range n.cluster.topics {
			if t.name == r.Topic {
				topic = t
			}
		}
		if topic == nil || r.Partition < 0 || int(r.Partition) >= len(topic.parts) {
			each[i] = kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "no %v", r.TopicPartition)
			continue
		}
		now := topic.parts[r.Partition].Replicas
		together := 0
		for _, other := range list {
			if other.Topic == r.Topic && slices.Equal(other.Replicas, r.Replicas) {
				together++
			}
		}
		switch {
		case slices.Equal(r.Replicas, now):
		case o.FixedReplicationFactor && len(r.Replicas) != len(now):
			each[i] = kafkatype.Errorf(kafkatype.InvalidReplicationFactor, "%d replicas, not %d", len(now), len(r.Replicas))
		case together < len(topic.parts):
			each[i] = kafkatype.Errorf(kafkatype.InvalidReplicaAssignment, "the shard has %d partitions", len(topic.parts))
		default:
			n.cluster.moving = append(n.cluster.moving, kafkatype.OngoingReassignment{TopicPartition: r.TopicPartition, Replicas: r.Replicas, Adding: []int32{3}, Removing: []int32{1}})
		}
	}
	return each, nil
}

func (n *fakeNode) Reassignments(_ context.Context, partitions []kafkatype.TopicPartition) (list []kafkatype.OngoingReassignment, err error) {
	n.cluster.mu.Lock()
	defer n.cluster.mu.Unlock()
	for _, m := range n.cluster.moving {
		if partitions == nil || slices.Contains(partitions, m.TopicPartition) {
			list = append(list, m)
		}
	}
	return list, nil
}

// nodeTopic is one node's view of a topic.
type nodeTopic struct {
	n *fakeNode
	t *fakeTopic
}

func (t nodeTopic) Name() string       { return t.t.name }
func (t nodeTopic) UniqueID() [16]byte { return t.t.id }
func (t nodeTopic) IsInternal() bool   { return false }
func (t nodeTopic) NumPartitions() int { return len(t.t.parts) }
func (t nodeTopic) Rules() Rules       { return Rules{} }

func (t nodeTopic) Placements() (all []kafkatype.Placement) {
	t.n.cluster.mu.Lock()
	defer t.n.cluster.mu.Unlock()
	for _, p := range t.t.parts {
		all = append(all, p.Placement)
	}
	return all
}

func (t nodeTopic) Locate(partition int32) (kafkatype.Location, error) {
	t.n.cluster.mu.Lock()
	defer t.n.cluster.mu.Unlock()
	if t.t.gone || partition < 0 || int(partition) >= len(t.t.parts) {
		return kafkatype.Location{}, kafkatype.Errorf(kafkatype.UnknownTopicOrPartition, "no partition %d", partition)
	}
	p := t.t.parts[partition]
	inSync := p.InSync
	at := kafkatype.Location{Leader: p.Leader, Epoch: p.Epoch, InSync: func() []int32 { return inSync }}
	if r := p.replicas[t.n.id]; r != nil { // avoid a typed nil in the interface
		at.Replica = r
	}
	return at, nil
}

func (t nodeTopic) Resting(int32) (kafkatype.Resting, bool) { return kafkatype.Resting{}, false }

func (t nodeTopic) Configs() (all []kafkatype.ConfigEntry) {
	for name, value := range t.t.props {
		all = append(all, kafkatype.NewConfigEntry(name, value, kmsg.ConfigSourceDefaultConfig))
	}
	return all
}

func (t nodeTopic) Sizes(context.Context) (sizes []kafkatype.ReplicaSize, err error) {
	for i, p := range t.t.parts {
		if r := p.replicas[t.n.id]; r != nil {
			sizes = append(sizes, kafkatype.ReplicaSize{Partition: int32(i), Bytes: r.SizeBytes(), Lag: int64(i)})
		}
	}
	return sizes, nil
}

// testClient is a connection that sends one request at a time.
type testClient struct {
	*kafkatest.Conn
	t testing.TB
}

func (n *fakeNode) dial(t testing.TB) *testClient {
	t.Helper()
	return &testClient{kafkatest.Dial(t, n.addr), t}
}

// ask sends a request and returns its response.
func ask[Resp kmsg.Response](c *testClient, req kmsg.Request) Resp {
	c.t.Helper()
	return c.RoundTrip(req).(Resp)
}

// testBatch returns a batch of n records with values of the given size.
func testBatch(t testing.TB, n, size int) []byte {
	t.Helper()
	values := slices.Repeat([]string{string(make([]byte, size))}, n)
	return batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}, time.Now().UnixMilli(), values...)
}

func produceRequest(version int16, topic *fakeTopic, partition int32, batch []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = version, -1, 1000
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic, rt.TopicID = topic.name, topic.id
	rp := kmsg.NewProduceRequestTopicPartition()
	rp.Partition, rp.Records = partition, batch
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}

func (c *testClient) produce(topic *fakeTopic, partition int32, n int) {
	c.t.Helper()
	resp := ask[*kmsg.ProduceResponse](c, produceRequest(12, topic, partition, testBatch(c.t, n, 100)))
	require.Zero(c.t, resp.Topics[0].Partitions[0].ErrorCode)
}

// fetchRequest returns a non-waiting Fetch of the partitions from offset 0.
func fetchRequest(version int16, topic *fakeTopic, partitions ...int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxBytes, req.MinBytes = version, 1<<20, 1
	rt := kmsg.NewFetchRequestTopic()
	rt.Topic, rt.TopicID = topic.name, topic.id
	for _, n := range partitions {
		rp := kmsg.NewFetchRequestTopicPartition()
		rp.Partition, rp.PartitionMaxBytes = n, 1<<20
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	return req
}
