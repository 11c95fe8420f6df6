package backupsource

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

var (
	// ErrTimedOut means that a request has failed until Options.Timeout.
	ErrTimedOut = errors.New("timed out")
	// ErrNoCredentials means that the brokers cannot serve Options.Users.
	ErrNoCredentials = errors.New("the brokers do not expose credentials")
)

// Options configure a Source. The functions must not be nil.
type Options struct {
	Users       bool // include the SCRAM credentials
	LocalStarts bool // the backup has a bucket for tiered records
	// Timeout limits a request and its retries. WithTimeout returns a context that is done after that time.
	Timeout     time.Duration
	WithTimeout func(context.Context) (context.Context, context.CancelFunc)
	// GroupNames lists all groups, and QueueNames the share groups. Both must fail if any may be missing.
	GroupNames, QueueNames func(context.Context, *kgo.Client) ([]string, error)
}

// Source implements backup.Source over the Kafka protocol.
type Source struct {
	o            Options
	client       *kgo.Client
	adm          *kadm.Client
	warnings     []string
	queues       *backup.Queues
	queuesHidden atomic.Bool // a broker does not expose queue state
	// These fields are read once per backup, not in every iteration.
	read       bool // set by the first iteration
	described  map[engine.TopicID]*backup.Topic
	configured []backup.Configured
	groups     []string // the queues that existed then; configs are read again if they change
	defaults   engine.Defaults
	protection protection
	omissions

	mu      sync.Mutex
	nodes   []int32
	listed  map[string]topicShape // from the last listing; replaced, never mutated
	leaders map[base.TopicPartition]int32
}

var _ backup.Source = (*Source)(nil)

// New returns a Source for one backup. The caller must call Release before it closes the client.
func New(c *kgo.Client, o Options) *Source {
	s := &Source{o: o, client: c, adm: kadm.NewClient(c), described: make(map[engine.TopicID]*backup.Topic),
		defaults: engine.Defaults{Topics: make(map[string]string)}, leaders: make(map[base.TopicPartition]int32)}
	s.queues = backup.NewQueues(s.exportShares)
	return s
}

// Release releases the brokers' snapshots of queue state, even if ctx is done.
func (s *Source) Release(ctx context.Context) { s.queues.Release(ctx) }

// Warnings describes the conditions of the finished backup that need attention.
func (s *Source) Warnings() []string { return s.warnings }

// Contents implements backup.Source. It fails for a user who may not see all topics. Transient
// errors, such as a partition without a leader, are retried until Options.Timeout.
func (s *Source) Contents(ctx context.Context) (*backup.Contents, error) {
	var all *backup.Contents
	err := s.retry(ctx, func(ctx context.Context) (err error) {
		all, err = s.listTopics(ctx)
		return err
	})
	if groups := s.queues.Groups(); err == nil && (!s.read || !slices.Equal(groups, s.groups)) {
		s.groups = groups
		err = s.readConfigured(ctx)
	}
	if err != nil {
		return nil, err
	}
	s.read = true
	all.Configured, all.Defaults, all.Queues = s.withQueueTopics(), s.defaults, s.queues
	all.Authentication, all.Encrypted = s.protection.authentication, s.protection.encrypted
	all.Unread = s.unread
	return all, nil
}

// listTopics returns the cluster id and the topics, with their offset bounds and configs.
func (s *Source) listTopics(ctx context.Context) (all *backup.Contents, err error) {
	var dirs logDirs
	if !s.read {
		dirs, err = s.readLogDirs(ctx)
		if err != nil {
			return nil, err
		}
	}
	var cluster string
	all, err = backup.List(func() ([]*backup.Topic, error) {
		l, err := s.list(ctx, dirs.topics)
		if err != nil {
			return nil, err
		}
		cluster = l.cluster
		return l.backupTopics(), nil
	}, func(topics []*backup.Topic) error { return s.addBounds(ctx, topics) },
		func(topics []*backup.Topic) error { return s.pinQueues(ctx, topics) },
		func(topics []*backup.Topic) backup.Marks { return s.marks(ctx, topics) })
	if err == nil && dirs.lostBroker(s.Brokers()) {
		err = fmt.Errorf("DescribeLogDirs: %w", dirs.err)
	}
	if err == nil {
		err = s.describe(ctx, all.Topics)
	}
	if err == nil && s.o.LocalStarts {
		err = s.addLocalStarts(ctx, all.Topics)
	}
	if err != nil {
		return nil, err
	}
	all.Cluster = cluster
	for _, t := range all.Topics {
		for i := range t.Partitions {
			t.Partitions[i].Bytes = dirs.bytes[base.TopicPartition{Topic: t.Name, Partition: int32(i)}]
		}
	}
	if dirs.err != nil {
		s.warnings = append(s.warnings, fmt.Sprintf("topics hidden from this user, if any, are missing: DescribeLogDirs: %v", dirs.err))
	}
	return all, nil
}

// Brokers returns the ids of the brokers in the last listing. The caller must not change them.
func (s *Source) Brokers() []int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nodes
}

// Hold implements backup.Source. It first checks that each broker is a leat node, because Kafka
// would store the property permanently.
func (s *Source) Hold(ctx context.Context, on bool) error {
	var all errgroup.Group
	for _, node := range s.Brokers() {
		all.Go(func() error {
			if _, err := adminclient.OwnProperty(ctx, s.client, node, properties.HoldCommits); err != nil {
				return fmt.Errorf("node %d does not report %s: %w", node, properties.HoldCommits, err)
			}
			resp, err := s.client.Broker(int(node)).Request(ctx, adminclient.SetNodeRequest(node, properties.HoldCommits, on))
			if err != nil {
				return fmt.Errorf("node %d: %w", node, err)
			}
			return adminclient.SetNodeError(node, resp)
		})
	}
	err := all.Wait()
	if denied(err) {
		return fmt.Errorf("%w: %w", backup.ErrHoldDenied, err)
	}
	return err
}

// setLeaders records the partition leaders of a topic.
func (s *Source) setLeaders(d *kadm.TopicDetail) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range d.Partitions {
		s.leaders[base.TopicPartition{Topic: d.Topic, Partition: p.Partition}] = p.Leader
	}
}

// logDirs is the result of DescribeLogDirs. It covers all topics, including those that are hidden
// from the user or missing from a Metadata response.
type logDirs struct {
	topics map[string]topicShape
	bytes  map[base.TopicPartition]int64
	err    error // why the result may be incomplete; hosted services may reject the request
}

// lostBroker reports whether the request failed for a broker that is not among the live ones, so that
// another attempt may have a complete result.
func (d logDirs) lostBroker(live []int32) bool {
	shards, ok := errors.AsType[*kadm.ShardErrors](d.err)
	return ok && slices.ContainsFunc(shards.Errs, func(e kadm.ShardError) bool { return !slices.Contains(live, e.Broker.NodeID) })
}

func (s *Source) readLogDirs(ctx context.Context) (logDirs, error) {
	dirs, err := s.adm.DescribeAllLogDirs(ctx, nil)
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return logDirs{}, fmt.Errorf("cannot verify that the user sees all topics: the describe ACL on the cluster is required: %w", err)
	}
	all := logDirs{topics: make(map[string]topicShape), bytes: make(map[base.TopicPartition]int64), err: err}
	dirs.Each(func(d kadm.DescribedLogDir) {
		d.Topics.Each(func(p kadm.DescribedLogDirPartition) {
			tp := base.TopicPartition{Topic: p.Topic, Partition: p.Partition}
			all.bytes[tp] = max(all.bytes[tp], p.Size)
			all.topics[p.Topic] = topicShape{partitions: max(all.topics[p.Topic].partitions, int(p.Partition)+1)}
		})
	})
	return all, nil
}

// addBounds fills in the log start and end offset of each partition. A partition without offsets is
// an error, unless its topic has been deleted.
func (s *Source) addBounds(ctx context.Context, topics []*backup.Topic) error {
	if len(topics) == 0 {
		return nil
	}
	leaders := s.leadersOf(topics)
	listing, cancel := adminclient.HalfOfRest(ctx) // leaves time for another attempt, with new leaders
	defer cancel()
	var bounds adminclient.Bounds
	bounds.Starts = adminclient.ListDeletions(listing, s.client, maps.All(leaders)) // first, so that end >= start
	bounds.Ends = adminclient.ListOffsets(listing, s.client, maps.All(leaders), adminclient.Latest, false)
	var now *topicListing
	for _, t := range topics {
		for i := range t.Partitions {
			low, end, failed := bounds.Of(base.TopicPartition{Topic: t.Name, Partition: int32(i)})
			if failed == nil {
				t.Partitions[i].LogStart, t.Partitions[i].End = base.Offset(low), base.Offset(end)
				if d := bounds.Starts.Of(t.Name, int32(i)).Deletions; d != nil {
					t.Partitions[i].SetRecordsFrom(base.Offset(d.RecordsFrom))
				}
				continue
			}
			if now == nil {
				var err error
				now, err = s.list(ctx, nil)
				if err != nil {
					return errors.Join(failed, err)
				}
			}
			if now.has(t) {
				return failed
			}
			t.Partitions[i].Gone = true
		}
	}
	return nil
}

// earliestLocal is the ListOffsets timestamp of the first offset that is not only in tiered storage (KIP-405).
const earliestLocal = -4

// addLocalStarts fills in Bounds.LocalStart for tiered topics. It stays 0 if a broker rejects the request.
func (s *Source) addLocalStarts(ctx context.Context, topics []*backup.Topic) error {
	topics = slices.DeleteFunc(slices.Clone(topics), func(t *backup.Topic) bool { return !t.Tiered() })
	listing, cancel := adminclient.HalfOfRest(ctx)
	defer cancel()
	starts := adminclient.ListOffsets(listing, s.client, maps.All(s.leadersOf(topics)), earliestLocal, false)
	for _, t := range topics {
		for i := range t.Partitions {
			if start := starts.Of(t.Name, int32(i)); start.Err == nil {
				t.Partitions[i].LocalStart = base.Offset(max(start.At, 0))
			} else if isRetriable(start.Err) { // all tiered records could fill the disk
				return fmt.Errorf("topic %q partition %d: local log start offset: %w", t.Name, i, start.Err)
			}
		}
	}
	return nil
}

// leadersOf returns the last known leader of each partition.
func (s *Source) leadersOf(topics []*backup.Topic) map[base.TopicPartition]int32 {
	leaders := make(map[base.TopicPartition]int32)
	for _, t := range topics {
		for i := range int32(len(t.Partitions)) {
			leaders[base.TopicPartition{Topic: t.Name, Partition: i}] = s.leader(t, i)
		}
	}
	return leaders
}

// Fetch implements backup.Source. Transient errors, such as a leader change, are retried until
// Options.Timeout.
func (s *Source) Fetch(ctx context.Context, t *backup.Topic, number int32, from base.Offset, maxBytes int, _ *backup.Memory) (backup.Fetched, error) {
	within, cancel := s.o.WithTimeout(ctx)
	defer cancel()
	for pause := newRetryPause(); ; {
		f, err := s.fetch(within, t, number, from, maxBytes)
		switch {
		case err == nil || ctx.Err() != nil:
			return f, err
		case errors.Is(err, kerr.OffsetOutOfRange): // retention has deleted the offset
			low := adminclient.ListOffsets(within, s.client, adminclient.AtAnyLeader(map[string][]int32{t.Name: {number}}), adminclient.Earliest, false).Of(t.Name, number)
			if low.Err != nil {
				err = fmt.Errorf("log start offset: %w", low.Err)
				break
			}
			if base.Offset(low.At) <= from {
				return backup.Fetched{}, err
			}
			from = base.Offset(low.At)
			continue
		}
		if !isRetriable(err) {
			return backup.Fetched{}, err
		}
		if pause.Wait(within, nil) != nil {
			return backup.Fetched{}, s.timedOut(within, err)
		}
		found, merr := s.adm.ListTopicsWithInternal(within, t.Name)
		if merr != nil {
			continue
		}
		if d := found[t.Name]; d.Err == nil && engine.TopicID(d.ID) == t.ID {
			s.setLeaders(&d)
		} else if now, err := s.list(within, nil); err == nil && !now.has(t) { // a single broker's metadata may be stale
			return backup.Fetched{}, backup.ErrGone
		}
	}
}

func (s *Source) fetch(ctx context.Context, t *backup.Topic, number int32, from base.Offset, maxBytes int) (backup.Fetched, error) {
	leader := s.leader(t, number)
	if leader < 0 {
		return backup.Fetched{}, kerr.LeaderNotAvailable
	}
	req := adminclient.Fetch{Topic: t.Name, TopicID: t.ID, From: []adminclient.Position{{Partition: number, Offset: int64(from)}},
		MaxBytes: int32(maxBytes), PartitionMaxBytes: int32(maxBytes), MaxWait: 500 * time.Millisecond, Raw: true}
	partitions, err := req.Send(ctx, s.client, leader)
	if err != nil {
		return backup.Fetched{}, err
	}
	if len(partitions) != 1 {
		return backup.Fetched{}, fmt.Errorf("broker %d: %w", leader, adminclient.ErrNoResult)
	}
	got := &partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		return backup.Fetched{}, err
	}
	var batches [][]byte
	for rest := got.RecordBatches; len(rest) > 0; {
		batch, more, err := recordbatch.Next(rest)
		if err != nil {
			if len(batches) == 0 {
				return backup.Fetched{}, fmt.Errorf("batch from broker %d at offset %d: %w", leader, from, err)
			}
			break // brokers may truncate the last batch
		}
		batches, rest = append(batches, batch), more
	}
	f := backup.Fetched{Batches: batches}
	if !f.NeedsTombstonesFrom(t, from) {
		return f, nil
	}
	deleted, err := adminclient.DeletionsAt(ctx, s.client, leader, base.TopicPartition{Topic: t.Name, Partition: number})
	if deleted != nil {
		f.TombstonesFrom = new(base.Offset(deleted.TombstonesFrom))
	}
	return f, err
}

// pinQueues takes the snapshots of queue state for one iteration.
func (s *Source) pinQueues(ctx context.Context, topics []*backup.Topic) error {
	s.queuesHidden.Store(false)
	err := s.queues.Pin(ctx, topics, s.leader)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return fmt.Errorf("backup of queues requires the read ACL on their groups (leat acl allow USER read 'group:*'): %w", err)
	}
	return err
}

// leader returns the last known leader of a partition, or -1.
func (s *Source) leader(t *backup.Topic, partition int32) int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if node, ok := s.leaders[base.TopicPartition{Topic: t.Name, Partition: partition}]; ok {
		return node
	}
	return -1
}

// exportShares sends one request for queue state. For a broker that does not expose any, it sets
// queuesHidden and returns an empty response.
func (s *Source) exportShares(ctx context.Context, node int32, export sharetype.ExportRequest) (result sharetype.ExportResponse, err error) {
	if node < 0 {
		return result, kerr.LeaderNotAvailable
	}
	message, err := json.Marshal(export)
	if err != nil {
		return result, err
	}
	ctx, cancel := s.o.WithTimeout(ctx)
	defer cancel()
	req, broker := kmsg.NewPtrDescribeShareGroupOffsetsRequest(), s.client.Broker(int(node))
	wire.SetShareExport(&req.UnknownTags, message)
	resp, err := req.RequestWith(ctx, broker)
	if err != nil && !adminclient.LacksAPI(ctx, broker, kmsg.DescribeShareGroupOffsets) {
		return result, err
	}
	if err == nil {
		if message, ok := wire.ShareExport(&resp.UnknownTags); ok {
			err := json.Unmarshal(message, &result)
			return result, err
		}
		for _, g := range resp.Groups {
			if err := kerr.ErrorForCode(g.ErrorCode); err != nil {
				return result, adminclient.Annotate(err, wire.String(g.ErrorMessage), "broker %d", node)
			}
		}
	}
	s.queuesHidden.Store(true)
	return result, nil
}

// hiddenQueues returns an error that names the share groups whose state the backup lacks, if there are any.
func (s *Source) hiddenQueues(ctx context.Context) error {
	if !s.queuesHidden.Load() {
		return nil
	}
	names, err := s.o.QueueNames(ctx, s.client)
	if err != nil || len(names) == 0 {
		return err
	}
	return unsupported([]error{fmt.Errorf("the brokers do not expose which records are acknowledged in %s", strings.Join(names, ", "))})
}

// marks returns the marks of the leaders.
func (s *Source) marks(ctx context.Context, topics []*backup.Topic) backup.Marks {
	const none = "none" // the mark of a broker that has no updates outside Kafka transactions
	return backup.ReadMarks(ctx, topics, s.leader, func(ctx context.Context, node int32) (string, error) {
		if node < 0 {
			return "", kerr.LeaderNotAvailable
		}
		mark, err := adminclient.OwnProperty(ctx, s.client, node, properties.LastUpdate)
		if errors.Is(err, errors.ErrUnsupported) {
			return none, nil
		}
		return mark, err
	})
}

// retry calls try until it succeeds, fails permanently, or Options.Timeout has passed.
func (s *Source) retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := s.o.WithTimeout(ctx)
	defer cancel()
	err := try(ctx)
	for pause := newRetryPause(); err != nil && isRetriable(err); {
		if pause.Wait(ctx, nil) != nil {
			return s.timedOut(ctx, err)
		}
		if again := try(ctx); again == nil || ctx.Err() == nil { // otherwise the previous error is more informative
			err = again
		}
	}
	return err
}

// timedOut returns the error of a request that was retried until ctx ended.
func (s *Source) timedOut(ctx context.Context, last error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return fmt.Errorf("%w: %w", ctx.Err(), last)
	}
	return fmt.Errorf("%w after %v: %w", ErrTimedOut, s.o.Timeout, last)
}

// isRetriable reports whether a failed request may succeed later.
func isRetriable(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Retriable || errors.Is(err, kerr.UnknownTopicID)
	}
	return !errors.Is(err, errors.ErrUnsupported)
}

// newRetryPause returns the backoff for the retries of one request.
func newRetryPause() *base.Backoff {
	return base.NewBackoff(base.SystemClock{}, 100*time.Millisecond, 100*time.Millisecond)
}

// readTwice calls read twice, and fails if the results differ. There is no other way to detect a
// stale or incomplete list of configs, ACLs or quotas.
func readTwice[T any](what string, read func() (T, error)) (T, error) {
	first, err := read()
	if err != nil {
		return first, err
	}
	second, err := read()
	if err == nil && !reflect.DeepEqual(first, second) {
		err = fmt.Errorf("%s differ between two requests", what)
	}
	return second, err
}
