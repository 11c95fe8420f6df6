package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// ShareGroup is the group type and the protocol type of a queue.
const ShareGroup = "share"

// Queue describes a share group. Other brokers than leat report only its depth.
type Queue struct {
	Name string `json:"queue"`
	QueueCounts
	Workers int64 `json:"workers"` // Go workers and Kafka members; -1 if unknown
	Paused  bool  `json:"paused"`
	// DeadLetters counts the records of DeadLetterTopic that have not been redriven; -1 if unknown.
	DeadLetters     int64            `json:"dead_letters"`
	DeadLetterTopic string           `json:"dead_letter_topic"` // "" if there is none, or it is unknown
	Partitions      []QueuePartition `json:"partitions"`        // sorted; never nil
	Unknown         []string         `json:"unknown"`           // why values are unknown; never nil

	Err error `json:"-"` // why everything is unknown
	// Failed is the first fault that left a value unknown. It is nil if the brokers do not have the value.
	Failed error `json:"-"`
	// DeadLettersErr is why the brokers have not counted DeadLetters, if they have described the queue.
	DeadLettersErr error `json:"-"`
	redriveAt      int32 // a broker that supports Redrive, or -1
}

// QueuePartition describes a queue in one partition.
type QueuePartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     int64  `json:"start"` // the first unfinished offset; -1 if unknown
	QueueCounts
}

// QueueCounts are those of leat.QueueCounts. Each is -1 if it is unknown, as is a sum that includes it.
type QueueCounts struct {
	Depth         int64 `json:"depth"` // the sum of the next four
	Ready         int64 `json:"ready"`
	InFlight      int64 `json:"in_flight"`
	Delayed       int64 `json:"delayed"`
	Blocked       int64 `json:"blocked"`
	Dead          int64 `json:"dead"`
	OldestSeconds int64 `json:"oldest_seconds"` // how long the oldest ready record has waited; 0 if there is none
	Retrying      int64 `json:"retrying"`       // with Scheduled, it adds up to Delayed
	Scheduled     int64 `json:"scheduled"`
}

func unknownCounts() QueueCounts { return QueueCounts{-1, -1, -1, -1, -1, -1, -1, -1, -1} }

func (c *QueueCounts) add(o *QueueCounts) {
	known := func(a, b, result int64) int64 {
		if a < 0 || b < 0 {
			return -1
		}
		return result
	}
	sum := func(a, b int64) int64 { return known(a, b, a+b) }
	*c = QueueCounts{sum(c.Depth, o.Depth), sum(c.Ready, o.Ready), sum(c.InFlight, o.InFlight), sum(c.Delayed, o.Delayed), sum(c.Blocked, o.Blocked),
		sum(c.Dead, o.Dead), known(c.OldestSeconds, o.OldestSeconds, max(c.OldestSeconds, o.OldestSeconds)),
		sum(c.Retrying, o.Retrying), sum(c.Scheduled, o.Scheduled)}
}

// DescribeQueues describes share groups, in the order of names, which must be distinct. Brokers describe
// a group that does not exist, or that is not a share group, as one without partitions.
func DescribeQueues(ctx context.Context, client *kgo.Client, names []string) []*Queue {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	queues, byName := make([]*Queue, len(names)), make(map[string]*Queue, len(names))
	for i, name := range names {
		g := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: name}
		wire.AskQueue(&g.UnknownTags)
		req.Groups = append(req.Groups, g)
		queues[i] = &Queue{Name: name, QueueCounts: unknownCounts(), Workers: -1, DeadLetters: -1, Partitions: []QueuePartition{}, Unknown: []string{}, Err: ErrNoResult, redriveAt: -1}
		byName[name] = queues[i]
	}
	if len(names) == 0 {
		return queues
	}
	for _, shard := range client.RequestSharded(ctx, req) {
		if resp, ok := shard.Resp.(*kmsg.DescribeShareGroupOffsetsResponse); ok && resp != nil {
			for i := range resp.Groups {
				if q := byName[resp.Groups[i].GroupID]; q != nil && q.Err != nil {
					q.read(&resp.Groups[i], shard.Meta.NodeID)
				}
			}
		} else if asked, ok := shard.Req.(*kmsg.DescribeShareGroupOffsetsRequest); ok {
			for i := range asked.Groups {
				byName[asked.Groups[i].GroupID].Err = cmp.Or(shard.Err, ErrNoResult)
			}
		}
	}
	for _, q := range queues {
		if q.Err != nil {
			q.Unknown, q.Failed = append(q.Unknown, errortext.Reword(q.Err.Error())), q.Err
		}
	}
	return queues
}

func (q *Queue) read(g *kmsg.DescribeShareGroupOffsetsResponseGroup, broker int32) {
	q.Err = errortext.OfCode(g.ErrorCode, g.ErrorMessage)
	if q.Err != nil {
		return
	}
	q.QueueCounts = QueueCounts{}
	var failed int
	var first error
	for i := range g.Topics {
		t := &g.Topics[i]
		for j := range t.Partitions {
			p, err := readQueuePartition(t.Topic, &t.Partitions[j])
			if err != nil {
				err = fmt.Errorf("topic %q partition %d: %w", p.Topic, p.Partition, err)
				failed, first = failed+1, cmp.Or(first, err)
				if t.Partitions[j].ErrorCode != 0 {
					q.Failed = cmp.Or(q.Failed, err)
				}
			}
			q.add(&p.QueueCounts)
			q.Partitions = append(q.Partitions, p)
		}
	}
	slices.SortFunc(q.Partitions, func(a, b QueuePartition) int {
		return base.TopicPartition{Topic: a.Topic, Partition: a.Partition}.Compare(base.TopicPartition{Topic: b.Topic, Partition: b.Partition})
	})
	if len(q.Partitions) == 0 {
		q.QueueCounts = unknownCounts()
		q.Unknown = append(q.Unknown, "it has no topics until a worker starts")
	} else if failed > 0 {
		q.Unknown = append(q.Unknown, fmt.Sprintf("%d of %d partitions, such as %v", failed, len(q.Partitions), errortext.Wrap(cmp.Or(q.Failed, first), "")))
	}
	dead, ok := wire.Queue[wire.DeadLetters](&g.UnknownTags)
	switch {
	case !ok:
		q.Unknown = append(q.Unknown, "the brokers report only the depth")
		return
	case dead.Error != "":
		q.Unknown = append(q.Unknown, "dead letters: "+dead.Error)
		q.DeadLettersErr = errors.New(dead.Error)
		if dead.Topic == "" && dead.Workers != nil { // the coordinator has responded, so the broker withholds the topic
			q.DeadLettersErr = errortext.Wrap(kerr.TopicAuthorizationFailed, dead.Error)
		}
		q.Failed = cmp.Or(q.Failed, fmt.Errorf("dead letters: %w", q.DeadLettersErr))
	default:
		q.DeadLetters = dead.Count
	}
	q.DeadLetterTopic, q.Paused, q.redriveAt = dead.Topic, dead.Paused, broker
	if dead.Workers != nil {
		q.Workers = int64(*dead.Workers)
	}
}

func readQueuePartition(topic string, r *kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) (QueuePartition, error) {
	p := QueuePartition{topic, r.Partition, -1, unknownCounts()}
	if err := errortext.OfCode(r.ErrorCode, r.ErrorMessage); err != nil {
		return p, err
	}
	if r.StartOffset < 0 {
		return p, errors.New("no worker has read it yet")
	}
	p.Start, p.Depth = r.StartOffset, r.Lag
	if r.Lag < 0 {
		return p, errors.New("the broker reports no lag")
	}
	if c, ok := wire.Queue[wire.QueueCounts](&r.UnknownTags); ok {
		p.QueueCounts = QueueCounts{c.Ready + c.InFlight + c.Delayed + c.Blocked, c.Ready, c.InFlight, c.Delayed, c.Blocked, c.Dead, 0, -1, -1}
		if c.Retrying+c.Scheduled == c.Delayed {
			p.Retrying, p.Scheduled = c.Retrying, c.Scheduled
		}
		if c.Oldest != -1 {
			p.OldestSeconds = max(0, int64(time.Since(time.UnixMilli(c.Oldest)).Seconds()))
		}
	}
	return p, nil
}

// FromLeat reports whether a broker of leat has described the queue.
func (q *Queue) FromLeat() bool { return q.redriveAt >= 0 }

// Redrive sends the dead letters of a described queue back, and returns their number, also with an error.
// It continues after being throttled, but does not retry, because the jobs of a lost response would be missing from that number.
func (q *Queue) Redrive(ctx context.Context, client *kgo.Client) (jobs int, err error) {
	if !q.FromLeat() { // another broker would ignore the field, and might create the group
		return 0, cmp.Or(q.Err, errors.New("only leat's brokers can redrive dead letters"))
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = q.Name
	wire.AskQueue(&req.UnknownTags)
	for {
		resp, err := req.RequestWith(ctx, client.Broker(int(q.redriveAt)))
		if err != nil {
			return jobs, err
		}
		result, ok := wire.Queue[wire.Redriven](&resp.UnknownTags)
		if err = errortext.OfCode(resp.ErrorCode, resp.ErrorMessage); err == nil && !ok {
			err = ErrNoResult
		}
		// The count ends the loop if the jobs keep failing.
		jobs += result.Jobs
		if !errors.Is(err, kerr.ThrottlingQuotaExceeded) || int64(jobs) >= q.DeadLetters ||
			base.Sleep(ctx, base.SystemClock{}, time.Duration(resp.ThrottleMillis)*time.Millisecond) != nil {
			return jobs, err
		}
	}
}
