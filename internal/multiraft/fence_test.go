package multiraft

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
)

func TestFencedEpochIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		if err := c.lead(func(ctx context.Context, s *DataShard) error { return s.CreatePartition(ctx, 1) }); err != nil {
			t.Fatal(err)
		}
		s := c.dataLeader().data
		add := func(epoch int32) error {
			p, err := s.Append(AppendCommand{Partition: 1, Epoch: base.LeaderEpoch(epoch), NowMillis: 1, Batch: batchOf(t, -1, 0, "v")})
			if err != nil {
				return err
			}
			_, err = p.Wait(t.Context())
			return err
		}
		if err := add(5); err != nil {
			t.Fatal(err)
		}
		if err := s.Fence(t.Context(), 7); err != nil {
			t.Fatal(err)
		}
		if err := s.Fence(t.Context(), 6); err != nil { // does not lower the fence
			t.Fatal(err)
		}
		if err := add(6); !errors.Is(err, ErrNotLeader) {
			t.Fatalf("an append of a fenced epoch: %v", err)
		}
		if err := add(7); err != nil {
			t.Fatal(err)
		}
		p, err := s.node.cfg.Store.Replicated(1)
		if err != nil {
			t.Fatal(err)
		}
		if hw := p.HighWatermark(); hw != 2 {
			t.Fatalf("%d records, want 2", hw)
		}
	})
}

func TestFencedAndStaleRoundsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1, nil)
		err := c.lead(func(ctx context.Context, s *DataShard) error {
			return errors.Join(s.CreatePartition(ctx, 1), s.Fence(ctx, 7))
		})
		if err != nil {
			t.Fatal(err)
		}
		for _, x := range []struct {
			epoch    base.LeaderEpoch
			sequence uint64
			want     error
		}{{6, 0, ErrNotLeader}, {7, 1, queue.ErrStale}, {7, 0, nil}} {
			w := queue.Write{Sequence: x.sequence, Ops: []queue.Op{{Key: queue.HeadKey(), Value: []byte{1}}}}
			if err := c.dataLeader().data.WriteShare(t.Context(), 1, x.epoch, "g", w); !errors.Is(err, x.want) {
				t.Errorf("%+v: %v", x, err)
			}
		}
	})
}
