package table

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Release 0.2.0 accepted a key in any partition of a table. So a Delete looks for its key in all of them, unless the table
// has topicconfig.Config.Placed. A new table has that from the start, and CheckPlacement gives it to the others.

// placementScanRows is how many rows CheckPlacement reads from one snapshot.
const placementScanRows = 100_000

// MisplacedCopies returns the partitions other than home that have a row with the key.
func (t *Table) MisplacedCopies(ctx context.Context, home *catalog.Partition, key []byte) (numbers []int32, _ error) {
	if t.isPlaced() {
		return nil, nil
	}
	exists, err := fanout.Map(t.Topic.Partitions(), func(p *catalog.Partition) (bool, error) {
		if p == home {
			return false, nil
		}
		_, ok, err := p.At.Row(ctx, key)
		return ok, p.MapError(err)
	})
	for n, ok := range exists {
		if ok {
			numbers = append(numbers, int32(n))
		}
	}
	return numbers, err
}

func (t *Table) isPlaced() bool { return t.Topic.Given().Placed || len(t.Topic.Partitions()) == 1 }

// CheckPlacement scans each table among topics that may have misplaced rows and whose first partition is stored here.
// If it finds none, it stores that result.
func (s *Set) CheckPlacement(ctx context.Context, admin *catalog.Admin, topics []*catalog.Topic) {
	for _, topic := range topics {
		if !topic.Config().Table || s.Of(topic).isPlaced() {
			continue
		}
		if _, err := topic.Partitions()[0].Local(); errors.Is(err, engine.ErrNoReplica) {
			continue
		}
		misplaced, err := s.Of(topic).hasMisplacedRow(ctx)
		if err == nil && !misplaced {
			err = admin.Alter(ctx, topic, func(cfg *topicconfig.Config) error { cfg.Placed = true; return nil }, false)
		}
		if err != nil && ctx.Err() == nil {
			s.opts.Logger.Info("checking the partitions of a table's rows failed; the next start repeats it", "topic", topic.Name, "err", err)
		}
	}
}

func (t *Table) hasMisplacedRow(ctx context.Context) (bool, error) {
	partitions := int32(len(t.Topic.Partitions()))
	var rest storetype.KeyRange
	for scanned := placementScanRows; scanned == placementScanRows; {
		scanned = 0
		for r, err := range t.Scan(ctx, rest, Current) {
			if err != nil || recordbatch.KeyPartition(r.Key, partitions) != r.Partition {
				return err == nil, err
			}
			if scanned++; scanned == placementScanRows {
				rest.From = r.Key // another partition may have the same key
				break
			}
		}
	}
	return false, nil
}
