package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

// member consumes in a group until it is closed.
type member struct {
	cl      *kgo.Client
	topic   string
	records chan scenario.Record
	cancel  context.CancelFunc
	done    chan error // receives the result of run

	mu         sync.Mutex
	partitions map[int32]struct{}
}

var _ scenario.Member = (*member)(nil)

func (c *client) Join(_ context.Context, protocol scenario.Protocol, group, topic string) (scenario.Member, error) {
	m := &member{topic: topic, records: make(chan scenario.Record), done: make(chan error, 1), partitions: map[int32]struct{}{}}
	gone := func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, p := range lost[topic] {
			delete(m.partitions, p)
		}
	}
	cl, err := c.openMember(protocol, group, topic, kgo.OnPartitionsRevoked(gone), kgo.OnPartitionsLost(gone),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, got map[string][]int32) {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, p := range got[topic] {
				m.partitions[p] = struct{}{}
			}
		}))
	if err != nil {
		return nil, err
	}
	m.cl = cl
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	go func() { m.done <- m.run(ctx) }()
	return m, nil
}

func (c *client) openMember(protocol scenario.Protocol, group, topic string, more ...kgo.Opt) (*kgo.Client, error) {
	opts := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(), kgo.SessionTimeout(10 * time.Second),
		kgo.HeartbeatInterval(300 * time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())}
	if protocol == scenario.Consumer {
		opts = append(opts, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	}
	return c.open(append(opts, more...)...)
}

func (c *client) Follow(ctx context.Context, protocol scenario.Protocol, group, topic string, f scenario.Follower) error {
	cl, err := c.openMember(protocol, group, topic, kgo.BlockRebalanceOnPoll())
	if err != nil {
		return err
	}
	defer cl.CloseAllowingRebalance()
	for {
		fetches := cl.PollFetches(ctx)
		if err := failure(fetches); err != nil {
			return err
		}
		for k := range fetches.RecordsAll() {
			r := fromKgo(k)
			if !f.Read(r) {
				continue
			}
			if err := cl.CommitRecords(ctx, k); err != nil {
				return fmt.Errorf("commit: %w", err)
			}
			f.Committed(r)
		}
		cl.AllowRebalance()
	}
}

// failure returns the error of fetches. It ignores group session errors, after which the client
// rejoins, except for authorization failures, which rejoining cannot fix.
func failure(fetches kgo.Fetches) error {
	err := fetches.Err()
	var session *kgo.ErrGroupSession
	if errors.As(err, &session) && !errors.Is(err, kerr.GroupAuthorizationFailed) {
		fmt.Println("consumer group:", err)
		return nil
	}
	return err
}

func (m *member) run(ctx context.Context) error {
	defer close(m.records)
	defer m.cl.Close() // leaves the group
	for {
		fetches := m.cl.PollFetches(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := failure(fetches); err != nil {
			return err
		}
		for k := range fetches.RecordsAll() {
			select {
			case m.records <- fromKgo(k):
			case <-ctx.Done():
				return nil
			}
		}
	}
}

func (m *member) Partitions() []int {
	m.mu.Lock()
	defer m.mu.Unlock()
	var ps []int
	for p := range m.partitions {
		ps = append(ps, int(p))
	}
	slices.Sort(ps)
	return ps
}

func (m *member) Records() <-chan scenario.Record { return m.records }

func (m *member) Commit(ctx context.Context, partition int, offset int64) error {
	at := map[string]map[int32]kgo.EpochOffset{m.topic: {int32(partition): {Epoch: -1, Offset: offset}}}
	var failed error
	m.cl.CommitOffsetsSync(ctx, at, commitResult(&failed))
	return failed
}

func (m *member) Close() error {
	m.cancel()
	if err := <-m.done; err != nil && !errors.Is(err, kgo.ErrClientClosed) {
		return err
	}
	return nil
}
