package torture

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/leattest"
)

// bucketFaultPrefix begins the names of the faults that need a bucket.
const bucketFaultPrefix = "bucket-"

// tieredTopics move to the bucket as early as they can. The last two are those of the queues.
var tieredTopics = []string{tortureTopic, bankTopic, ordersTopic, "jobs", "rejects"}

var errBucketDown = errors.New("the bucket is down")

// bucketConditions describe a node's connection to the bucket.
type bucketConditions struct {
	DelayMax time.Duration
	// Fail and Lose are the chances that a request fails, and that it takes effect and loses its response.
	Fail, Lose float64
}

// tiering is the bucket that the nodes share.
type tiering struct {
	bucket             *leattest.Bucket
	uploads, downloads atomic.Int64 // requests for segments that met no fault
	fetched            atomic.Int64 // records that the Kafka client has read

	mu         sync.Mutex
	rng        *rand.Rand
	conditions map[int]bucketConditions // by node ID
}

func newTiering(seed uint64) *tiering {
	return &tiering{bucket: leattest.NewBucket(), rng: rand.New(rand.NewPCG(seed, 40)), conditions: make(map[int]bucketConditions)}
}

// connect returns a node's connection. Even between faults it is a little slow, and loses the responses of some uploads.
// It fails once powered returns false.
func (t *tiering) connect(id int, powered func() bool) leat.Bucket {
	client := t.bucket.Client()
	client.SetFault(func(ctx context.Context, req leattest.BucketRequest) error {
		segment := strings.HasPrefix(req.Name, "segments/")
		t.mu.Lock()
		c := t.conditions[id]
		delay, chance := time.Duration(t.rng.Int64N(int64(c.DelayMax+2*time.Millisecond))), t.rng.Float64()
		t.mu.Unlock()
		if segment && req.Op == "create" {
			c.Lose += 0.02
		}
		switch err := base.Sleep(ctx, base.SystemClock{}, delay); {
		case err != nil:
			return err
		case chance < c.Fail, !powered():
			return errBucketDown
		case chance < c.Fail+c.Lose:
			return leattest.ErrResponseLost
		case segment && req.Op == "create":
			t.uploads.Add(1)
		case segment && req.Op == "read":
			t.downloads.Add(1)
		}
		return nil
	})
	return client
}

func (t *tiering) set(c bucketConditions, nodes []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range nodes {
		t.conditions[id] = c
	}
}

// chooseTiering reports whether the run has a bucket. A third of the long runs with all faults have none.
func (r *torture) chooseTiering() bool {
	needed := slices.ContainsFunc(r.faults, func(f nemesisFault) bool { return strings.HasPrefix(f.name, bucketFaultPrefix) })
	return needed && (r.duration == 0 || len(r.faults) < len(nemesisFaults) || r.seed%3 > 0)
}

func (r *torture) bucketDown()  { r.disturbBucket(bucketConditions{Fail: 1}) }
func (r *torture) bucketSlow()  { r.disturbBucket(bucketConditions{DelayMax: 2 * time.Second}) }
func (r *torture) bucketLossy() { r.disturbBucket(bucketConditions{Fail: 0.2, Lose: 0.3}) }

// disturbBucket applies conditions to one node or to all, during another fault.
func (r *torture) disturbBucket(c bucketConditions) {
	if r.tier == nil {
		return
	}
	id, nodes := r.leader(), slices.Clone(r.nodes)
	if r.rng.IntN(2) == 0 {
		nodes = []int{id}
	}
	r.fault("the bucket of nodes %v has %+v, and node %d restarts", nodes, c, id)
	r.tier.set(c, nodes)
	r.c.Restart(id) // empties its caches
	wait := r.disturb(r.disturbance(id))
	r.hold(1500)
	wait()
	r.tier.set(bucketConditions{}, nodes)
}

// startTiering enables tiered storage, and starts the clients that move records and fetch old ones.
func (r *torture) startTiering() {
	if r.tier == nil {
		return
	}
	for _, name := range tieredTopics {
		r.eventually("topic "+name+" is tiered", func(ctx context.Context, l *leat.Log) error {
			return l.AlterTopic(ctx, name, func(c *leat.TopicConfig) {
				c.RemoteStorage, c.LocalRetention, c.SegmentAge = true, time.Millisecond, time.Second
			})
		})
	}
	for seed := range uint64(2) {
		r.roam(41+seed, 100, func(l *leat.Log, rng *rand.Rand) {
			ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
			defer cancel()
			_ = r.moveToBucket(ctx, l, tieredTopics[rng.IntN(len(tieredTopics))]) // recorded
		})
	}
	r.clients.Go(func() {
		for rng := rand.New(rand.NewPCG(r.seed, 43)); r.pause(500 * time.Millisecond); {
			if rng.IntN(2) == 0 {
				r.fetchOldest(tortureTopic, rng.Int32N(r.partitions.Load()))
			} else {
				r.fetchOldest(bankTopic, rng.Int32N(bankPartitions))
			}
		}
	})
}

func (r *torture) moveToBucket(ctx context.Context, l *leat.Log, name string) error {
	t, err := l.Topic(ctx, name)
	if err != nil {
		return err
	}
	return r.admin(l, "tier topic "+name, func() error {
		_, err := t.ApplyRetention(ctx)
		return err
	})
}

// fetchOldest reads a partition from its start with a Kafka client, for a second.
func (r *torture) fetchOldest(topic string, p int32) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.MetadataMinAge(50*time.Millisecond),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {p: kgo.NewOffset().AtStart()}}), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(pollTimeout))
	if err != nil {
		r.t.Error(err)
		return
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(r.ctx, time.Second)
	defer cancel()
	d := r.newReader(r.incarnationName("kafka-consumer"), topic)
	d.next[p] = 0
	for begun := r.h.Since(); ; { // the client fetches ahead, so any record may have been read at the start
		fetches := client.PollFetches(ctx)
		if fetches.Err() != nil {
			return
		}
		var rs []leat.Record
		fetches.EachRecord(func(rec *kgo.Record) {
			rs = append(rs, leat.Record{Partition: p, Offset: leat.Offset(rec.Offset), Value: rec.Value})
		})
		d.got(begun, rs)
		r.tier.fetched.Add(int64(len(rs)))
	}
}

// isTiered reports whether a segment contains value.
func (r *torture) isTiered(value []byte) bool {
	if r.tier == nil {
		return false
	}
	for name, err := range r.tier.bucket.List(r.t.Context(), "segments/") {
		var data []byte
		if err == nil {
			data, err = bucket.Get(r.t.Context(), r.tier.bucket, name, 0, bucket.ToEnd, nil)
		}
		if err != nil {
			r.t.Fatal(err)
		}
		if bytes.Contains(data, value) {
			return true
		}
	}
	return false
}

// awaitTiered has every node move what it can, and restarts one, so that the final reads need the bucket.
func (r *torture) awaitTiered() {
	if r.tier == nil {
		return
	}
	for _, id := range r.nodes {
		r.eventually(fmt.Sprintf("node %d has tiered records", id), func(ctx context.Context, _ *leat.Log) (err error) {
			for _, name := range tieredTopics {
				err = errors.Join(err, r.moveToBucket(ctx, r.c.Node(id), name))
			}
			if err == nil && r.c.Node(id).Metrics().Remote.TieredBytes == 0 {
				err = errors.New("it has none")
			}
			return err
		})
	}
	r.c.Restart(r.randomNode())
	r.awaitThreeReplicas()
}

// checkTiering fails a run whose records did not pass through the bucket.
func (r *torture) checkTiering() {
	if r.tier == nil {
		return
	}
	segments, size := r.tier.bucket.Size("segments/")
	var downloaded int64
	for _, id := range r.nodes {
		downloaded += r.c.Node(id).Metrics().Remote.DownloadedBytes
	}
	r.t.Logf("bucket: %d segments of %d KiB, %d uploads, %d reads; the running nodes downloaded %d KiB; the Kafka client fetched %d records",
		segments, size>>10, r.tier.uploads.Load(), r.tier.downloads.Load(), downloaded>>10, r.tier.fetched.Load())
	if segments == 0 || downloaded == 0 || r.tier.fetched.Load() == 0 {
		r.t.Error("the run shows nothing about tiered storage")
	}
}
