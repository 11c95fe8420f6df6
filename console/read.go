package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
)

const (
	// fetchBytes bounds a Fetch response, and partitionBytes each partition's share. A single batch
	// may be larger.
	fetchBytes     = 4 << 20
	partitionBytes = 256 << 10
	// leaderAttempts bounds the retries after a leader change.
	leaderAttempts = 5
	leaderPause    = 200 * time.Millisecond
	// downloadWait is how long a Fetch waits for a broker's download from tiered storage, and downloadWaitsMax
	// bounds such requests in a row.
	downloadWait     = 500 * time.Millisecond
	downloadWaitsMax = 120
)

// forever is the end of a span that is followed live.
const forever = 1 << 62

// span is the offset range [from, to) of a partition to read.
type span struct {
	partition *partition
	from, to  int64
}

// read calls each for the records in spans, in offset order within a partition, until all are read
// or each returns false. each must copy what it keeps. The spans are advanced past the records
// read.
func (c *Console) read(ctx context.Context, t *topic, spans []*span, each recordFunc) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	d := c.newDecoder(each)
	var wait time.Duration
	for attempts, waits := 0, 0; ; {
		byLeader := make(map[int32][]*span)
		for _, s := range spans {
			if s.from < s.to {
				byLeader[s.partition.Leader] = append(byLeader[s.partition.Leader], s)
			}
		}
		if len(byLeader) == 0 {
			return nil
		}
		var failed error
		downloading := false
		for leader, list := range byLeader {
			if leader < 0 {
				return &pageError{status: 503, text: fmt.Sprintf("Partition %d of %s has no leader and cannot be read.", list[0].partition.Number, t.Name),
					todo: "Start the nodes that host its replicas; the topic page lists them."}
			}
			began := time.Now()
			switch err := c.fetch(ctx, client, t, leader, list, wait, d); {
			case waits > 1 && errors.Is(err, context.DeadlineExceeded):
				return stillDownloading(t)
			case errors.Is(err, errIncomplete) && time.Since(began) >= wait/2:
				// A broker has no records to return while it downloads them, and holds the request for its wait.
				downloading = true
			case isTransient(err):
				failed = err
			case err != nil || d.ended:
				return err
			}
		}
		if !downloading {
			wait, waits = 0, 0
		} else if wait, waits = downloadWait, waits+1; waits > downloadWaitsMax {
			return stillDownloading(t)
		}
		if failed == nil {
			if !downloading {
				attempts = 0
			}
			continue
		}
		switch attempts++; {
		case attempts <= leaderAttempts:
		case errors.Is(failed, kerr.KafkaStorageError):
			return unavailable(failed, "Topic %s cannot be read now: a disk, or the bucket of tiered storage, is failing.", t.Name)
		default:
			return unavailable(failed, "Topic %s cannot be read now.", t.Name)
		}
		if err := c.followLeaders(ctx, t.Name, spans); err != nil {
			return err
		}
	}
}

func stillDownloading(t *topic) error {
	return &pageError{status: 503, text: fmt.Sprintf("The records of %s did not arrive in time. A broker may be downloading them from tiered storage.", t.Name),
		todo: "Try again: a download continues in the background."}
}

// isTransient reports whether a Fetch may succeed when it is sent again, perhaps to another leader.
func isTransient(err error) bool {
	return kerr.IsRetriable(err) || errors.Is(err, kerr.FencedLeaderEpoch) || errors.Is(err, errIncomplete)
}

// followLeaders waits briefly, and then refreshes the leaders of spans.
func (c *Console) followLeaders(ctx context.Context, topic string, spans []*span) error {
	if err := base.Sleep(ctx, base.SystemClock{}, leaderPause); err != nil {
		return err
	}
	c.invalidate()
	now, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	for _, s := range spans {
		if p := now.find(base.TopicPartition{Topic: topic, Partition: s.partition.Number}); p != nil {
			s.partition = p
		}
	}
	return nil
}

// fetch sends one Fetch request to leader, and advances the spans. It returns errIncomplete if no
// span advances although records may remain.
func (c *Console) fetch(ctx context.Context, client *kgo.Client, t *topic, leader int32, spans []*span, wait time.Duration, d *decoder) error {
	req := adminclient.Fetch{Topic: t.Name, TopicID: t.ID, MaxBytes: fetchBytes, PartitionMaxBytes: partitionBytes, MaxWait: wait, Committed: true, Retry: true}
	byNumber := make(map[int32]*span, len(spans))
	for _, s := range spans {
		req.From = append(req.From, adminclient.Position{Partition: s.partition.Number, Offset: s.from})
		byNumber[s.partition.Number] = s
	}
	partitions, err := req.Send(ctx, client, leader)
	if err != nil {
		return err
	}
	moved, finished := false, 0
	for i := range partitions {
		rp := &partitions[i]
		s := byNumber[rp.Partition]
		if s == nil {
			continue
		}
		from, err := s.from, kerr.ErrorForCode(rp.ErrorCode)
		if errors.Is(err, kerr.OffsetOutOfRange) && rp.LogStartOffset > s.from { // retention has deleted the offset
			s.from, moved = rp.LogStartOffset, true
			continue
		}
		if err == nil {
			err = d.partition(ctx, s, rp)
		}
		if err != nil {
			return c.explainDenied(fmt.Errorf("topic %q partition %d at offset %d: %w", t.Name, rp.Partition, s.from, err), access.OnTopic(kmsg.ACLOperationRead, t.Name))
		}
		if d.ended {
			return nil
		}
		end := rp.LastStableOffset
		if end < 0 {
			end = rp.HighWatermark
		}
		if d.waiting != nil {
			d.waiting[rp.Partition] = rp.HighWatermark - end
		}
		if end >= 0 && s.from >= end {
			if s.to < forever && s.from < min(s.to, rp.HighWatermark) {
				return &pageError{status: http.StatusConflict, text: fmt.Sprintf("Offset %d of partition %d of %s waits behind an open transaction.", s.from, rp.Partition, t.Name),
					todo: fmt.Sprintf("The transaction began at offset %d. Reload this page after its producer commits or aborts it, or it times out.", end)}
			}
			finished++
			if s.to < forever { // the partition ends before the span does
				s.from = s.to
			}
		}
		moved = moved || s.from > from
	}
	if !moved && finished < len(spans) {
		return fmt.Errorf("fetching topic %q from node %d: %w", t.Name, leader, errIncomplete)
	}
	return nil
}
