package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// backupSource is brokers as a backup sees them.
type backupSource struct {
	a       *app
	client  *kgo.Client
	adm     *kadm.Client
	leftOut []string
	updates bool // the brokers tell of them, see watchUpdates
	// What does not change with every round: what is said of topics, and the rest.
	described  map[engine.TopicID]*backup.Topic
	configured []backup.Configured

	mu      sync.Mutex
	nodes   []int32
	leaders map[topicPartition]int32
}

var _ backup.Source = (*backupSource)(nil)

func newBackupSource(a *app, c *kgo.Client) *backupSource {
	return &backupSource{a: a, client: c, adm: kadm.NewClient(c), described: make(map[engine.TopicID]*backup.Topic), leaders: make(map[topicPartition]int32)}
}

// Contents implements backup.Source. Who may not see all is refused by the first.
func (s *backupSource) Contents(ctx context.Context) (*backup.Contents, error) {
	ctx, cancel := s.a.within(ctx)
	defer cancel()
	all, first := new(backup.Contents), len(s.described) == 0
	var err error
	all.Updated, err = s.updatedDuring(ctx, func() (err error) {
		all.Topics, err = backup.List(func() (topics []*backup.Topic, err error) {
			all.Cluster, topics, err = s.topics(ctx)
			return topics, err
		}, func(topics []*backup.Topic) error { return s.addBounds(ctx, topics) })
		return err
	})
	if err != nil {
		return nil, err
	}
	if first {
		if err := s.addSizes(ctx, all.Topics); err != nil {
			return nil, err
		}
	}
	if err := s.describe(ctx, all.Topics); err != nil {
		return nil, err
	}
	if first && len(all.Topics) > 0 {
		s.configured = s.readConfigured(ctx)
	}
	all.Configured = s.configured
	return all, nil
}

// Hold implements backup.Source. Only nodes of leat are asked: another Kafka would keep the property for ever.
func (s *backupSource) Hold(ctx context.Context, on bool) error {
	s.mu.Lock()
	nodes := s.nodes
	s.mu.Unlock()
	var all errgroup.Group
	for _, node := range nodes {
		all.Go(func() error {
			if _, err := ownProperty(ctx, s.client, node, holdProperty); err != nil {
				return fmt.Errorf("node %d does not tell of %s: %w", node, holdProperty, err)
			}
			resp, err := s.client.Broker(int(node)).Request(ctx, nodeSwitch(node, holdProperty, on))
			if err != nil {
				return fmt.Errorf("node %d: %w", node, err)
			}
			return switched(node, resp)
		})
	}
	return all.Wait()
}

// topics returns the cluster's id and its topics.
func (s *backupSource) topics(ctx context.Context) (cluster string, all []*backup.Topic, err error) {
	m, err := s.adm.Metadata(ctx)
	if err != nil {
		return "", nil, err
	}
	s.mu.Lock()
	s.nodes = m.Brokers.NodeIDs()
	s.mu.Unlock()
	for _, d := range m.Topics.Sorted() {
		if d.Err != nil {
			return "", nil, about(d.Err, "", "topic %q", d.Topic)
		}
		if d.ID == (kadm.TopicID{}) {
			return "", nil, fmt.Errorf("topic %q: the brokers do not tell its id, without which a later backup could take another topic for it", d.Topic)
		}
		all = append(all, &backup.Topic{Name: d.Topic, ID: engine.TopicID(d.ID), Partitions: make([]backup.Bounds, len(d.Partitions))})
		s.lead(&d)
	}
	return m.Cluster, all, nil
}

// describe adds what is said of topics, which it asks for once.
func (s *backupSource) describe(ctx context.Context, topics []*backup.Topic) error {
	var fresh []*backup.Topic
	for _, t := range topics {
		if is := s.described[t.ID]; is != nil {
			t.Properties, t.Compacts, t.TombstonesKept = is.Properties, is.Compacts, is.TombstonesKept
		} else {
			fresh = append(fresh, t)
		}
	}
	if len(fresh) == 0 {
		return nil
	}
	if err := s.addConfigs(ctx, fresh); err != nil {
		return err
	}
	for _, t := range fresh {
		s.described[t.ID] = t
	}
	return nil
}

// lead notes who leads the partitions of a topic.
func (s *backupSource) lead(d *kadm.TopicDetail) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range d.Partitions {
		s.leaders[topicPartition{d.Topic, p.Partition}] = p.Leader
	}
}

func (s *backupSource) addConfigs(ctx context.Context, topics []*backup.Topic) error {
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	configs, err := s.adm.DescribeTopicConfigs(ctx, names...)
	if err != nil {
		return err
	}
	for _, t := range topics {
		rc, err := configs.On(t.Name, nil)
		if err = errors.Join(err, rc.Err); err != nil {
			return about(err, rc.ErrMessage, "the configs of topic %q", t.Name)
		}
		t.Properties, t.TombstonesKept = make(map[string]string), 24*time.Hour
		for _, c := range rc.Configs {
			value := c.MaybeValue()
			if c.Source == kmsg.ConfigSourceDynamicTopicConfig {
				t.Properties[c.Key] = value
			}
			switch c.Key {
			case "cleanup.policy":
				t.Compacts = value != "delete"
			case "delete.retention.ms":
				if ms, err := strconv.ParseInt(value, 10, 64); err == nil {
					t.TombstonesKept = time.Duration(ms) * time.Millisecond
				}
			}
		}
	}
	return nil
}

// addSizes adds how large the partitions are, if the brokers tell. They tell that of all topics to who may ask:
// so it is known whether there are some that this user may not see, which a backup would lack.
func (s *backupSource) addSizes(ctx context.Context, topics []*backup.Topic) error {
	dirs, err := s.adm.DescribeAllLogDirs(ctx, nil)
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return fmt.Errorf("whether this user sees all topics cannot be known: he has to have the right to describe the cluster: %w", err)
	}
	known := make(map[string]*backup.Topic, len(topics))
	for _, t := range topics {
		known[t.Name] = t
	}
	var others []string
	dirs.Each(func(d kadm.DescribedLogDir) {
		for name, partitions := range d.Topics {
			t := known[name]
			if t == nil {
				others = append(others, name)
				continue
			}
			for number, p := range partitions {
				if int(number) < len(t.Partitions) {
					b := &t.Partitions[number]
					b.Bytes = max(b.Bytes, p.Size)
				}
			}
		}
	})
	if len(others) == 0 {
		return nil
	}
	others = distinct(others)
	found, err := s.adm.ListTopicsWithInternal(ctx, others...)
	for _, d := range found.Sorted() {
		if errors.Is(d.Err, kerr.TopicAuthorizationFailed) { // else it was made or deleted just now
			err = d.Err
		}
	}
	return about(err, "", "topics %s", strings.Join(others, ", "))
}

// addBounds adds where the partitions begin and end. What passes, such as another leader, is waited for.
func (s *backupSource) addBounds(ctx context.Context, topics []*backup.Topic) error {
	err := s.askBounds(ctx, topics)
	for pause := newRetryPause(); err != nil && mayPass(err); {
		if ended := pause.Wait(ctx, nil); ended != nil {
			return errors.Join(ended, err)
		}
		if again := s.askBounds(ctx, topics); again == nil || ctx.Err() == nil { // else the one before tells more
			err = again
		}
	}
	return err
}

// mayPass reports whether a request that has failed may succeed later.
func mayPass(err error) bool {
	var code *kerr.Error
	return !errors.As(err, &code) || code.Retriable || errors.Is(err, kerr.UnknownTopicID)
}

// newRetryPause returns the pauses between the attempts of one request.
func newRetryPause() *engine.Backoff {
	return engine.NewBackoff(base.SystemClock{}, 100*time.Millisecond, 100*time.Millisecond)
}

func (s *backupSource) askBounds(ctx context.Context, topics []*backup.Topic) error {
	if len(topics) == 0 {
		return nil
	}
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	starts, err := s.adm.ListStartOffsets(ctx, names...)
	if err != nil {
		return err
	}
	ends, err := s.adm.ListEndOffsets(ctx, names...)
	if err != nil {
		return err
	}
	for _, t := range topics {
		for i := range t.Partitions {
			low, _ := starts.Lookup(t.Name, int32(i))
			end, ok := ends.Lookup(t.Name, int32(i))
			err := cmp.Or(end.Err, low.Err)
			if errors.Is(err, kerr.UnknownTopicOrPartition) || !ok && err == nil {
				t.Partitions[i].Gone = true
				continue
			}
			if err != nil {
				return fmt.Errorf("topic %q partition %d: %w", t.Name, i, err)
			}
			t.Partitions[i].LogStart, t.Partitions[i].End = base.Offset(low.Offset), base.Offset(end.Offset)
		}
	}
	return nil
}

// Fetch implements backup.Source. What passes, such as another leader, is waited for as --timeout says.
func (s *backupSource) Fetch(ctx context.Context, t *backup.Topic, number int32, from base.Offset, maxBytes int, _ *backup.Memory) ([][]byte, error) {
	within, cancel := s.a.within(ctx)
	defer cancel()
	for pause := newRetryPause(); ; {
		batches, err := s.fetch(within, t, number, from, maxBytes)
		switch {
		case err == nil || ctx.Err() != nil:
			return batches, err
		case errors.Is(err, kerr.OffsetOutOfRange): // retention was there
			starts, lerr := s.adm.ListStartOffsets(within, t.Name)
			if lerr != nil {
				return nil, errors.Join(err, lerr)
			}
			if low, _ := starts.Lookup(t.Name, number); low.Err == nil && base.Offset(low.Offset) > from {
				from = base.Offset(low.Offset)
				continue
			}
			return nil, err
		}
		if !mayPass(err) {
			return nil, err
		}
		if ended := pause.Wait(within, nil); ended != nil {
			return nil, errors.Join(ended, err)
		}
		found, merr := s.adm.ListTopicsWithInternal(within, t.Name)
		if merr != nil {
			continue
		}
		d := found[t.Name]
		if errors.Is(d.Err, kerr.UnknownTopicOrPartition) || d.Err == nil && engine.TopicID(d.ID) != t.ID {
			return nil, backup.ErrGone
		}
		s.lead(&d)
	}
}

func (s *backupSource) fetch(ctx context.Context, t *backup.Topic, number int32, from base.Offset, maxBytes int) ([][]byte, error) {
	s.mu.Lock()
	leader, ok := s.leaders[topicPartition{t.Name, number}]
	s.mu.Unlock()
	if !ok || leader < 0 {
		return nil, kerr.LeaderNotAvailable
	}
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.SessionEpoch = 500, 1, int32(maxBytes), -1
	topic := kmsg.NewFetchRequestTopic()
	topic.Topic, topic.TopicID = t.Name, t.ID
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.CurrentLeaderEpoch, p.PartitionMaxBytes = number, int64(from), -1, int32(maxBytes)
	topic.Partitions = append(topic.Partitions, p)
	req.Topics = append(req.Topics, topic)
	answer, err := s.client.Broker(int(leader)).Request(ctx, req)
	if err != nil {
		return nil, err
	}
	resp := answer.(*kmsg.FetchResponse)
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return nil, fmt.Errorf("broker %d: %w", leader, errNoAnswer)
	}
	got := &resp.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		return nil, err
	}
	var batches [][]byte
	for rest := got.RecordBatches; len(rest) > 0; {
		batch, more, err := recordbatch.Next(rest)
		if err != nil {
			if len(batches) == 0 {
				return nil, fmt.Errorf("what broker %d sends from offset %d on: %w", leader, from, err)
			}
			break // brokers cut the last one off
		}
		batches, rest = append(batches, batch), more
	}
	return batches, nil
}
