package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

// partition implements engine.Partition.
type partition struct {
	c         *Client
	topic     string
	ref       protocol.Ref
	id        base.PartitionID // only of this Client
	domain    uint64
	low, high atomic.Int64  // as last reported
	lowEpoch  atomic.Uint64 // the session that has reported low
	history   history
	// describedLow and describedHigh are the highest offsets in any engine.Info. Readers do not trust them.
	describedLow, describedHigh atomic.Int64
}

var _ engine.Partition = (*partition)(nil)

func (p *partition) ID() base.PartitionID             { return p.id }
func (p *partition) Local() (*store.Partition, error) { return nil, engine.ErrNoReplica }
func (p *partition) Opened() *store.Partition         { return nil }
func (p *partition) LogStart() base.Offset            { return base.Offset(p.low.Load()) }
func (p *partition) HighWatermark() base.Offset       { return base.Offset(p.high.Load()) }

// learn raises the known offsets. A new session replaces the log start offset, because readers would otherwise skip
// records after a rollback.
func (p *partition) learn(r protocol.OffsetRange) {
	if epoch := p.c.link.Epoch(); p.lowEpoch.Load() != epoch {
		p.low.Store(0)
		p.lowEpoch.Store(epoch)
	}
	raise(&p.high, r.High)
	raise(&p.low, r.Low)
}

// raise returns the new value.
func raise(known *atomic.Int64, to base.Offset) base.Offset {
	for {
		if old := known.Load(); old >= int64(to) || known.CompareAndSwap(old, int64(to)) {
			return max(base.Offset(old), to)
		}
	}
}

func (p *partition) Bounds(ctx context.Context) (low, end base.Offset, err error) {
	return p.LeaderBounds(ctx)
}

func (p *partition) LeaderBounds(ctx context.Context) (low, end base.Offset, err error) {
	r, err := callAt(ctx, p, protocol.Bounds, none{})
	p.learn(r)
	return r.Low, r.High, err
}

func (p *partition) StableEnd(ctx context.Context) (base.Offset, error) {
	end, err := callAt(ctx, p, protocol.StableEnd, none{})
	p.learn(protocol.OffsetRange{High: end})
	return end, err
}

func (p *partition) OffsetForTime(ctx context.Context, ms int64) (base.Offset, time.Time, error) {
	r, err := callAt(ctx, p, protocol.OffsetForTime, ms)
	return r.Offset, r.Time, err
}

// Trim is a step of the server's maintenance; see Client.DeleteRecords.
func (p *partition) Trim(context.Context, base.Offset) (store.TrimStats, error) {
	return store.TrimStats{}, engine.ErrDialed
}

func (p *partition) Info(ctx context.Context) (engine.Info, error) {
	i, err := callAt(ctx, p, protocol.DescribePartition, none{})
	p.neverLower(&i)
	return i, err
}

// neverLower keeps the described offsets from decreasing when the session moves to a node that lags.
func (p *partition) neverLower(i *engine.Info) {
	i.LogStart, i.HighWatermark = raise(&p.describedLow, i.LogStart), raise(&p.describedHigh, i.HighWatermark)
}

func (p *partition) Row(ctx context.Context, key []byte) (store.Row, bool, error) {
	r, err := callAt(ctx, p, protocol.Get, key)
	if err == nil {
		err = p.c.catchUp(ctx)
	}
	if r == nil || err != nil {
		return store.Row{Offset: base.NoOffset}, false, err
	}
	return *r, true, err
}
