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
	low, high atomic.Int64 // as last reported
	history   history
}

var _ engine.Partition = (*partition)(nil)

func (p *partition) ID() base.PartitionID             { return p.id }
func (p *partition) Local() (*store.Partition, error) { return nil, engine.ErrNoReplica }
func (p *partition) Opened() *store.Partition         { return nil }
func (p *partition) LogStart() base.Offset            { return base.Offset(p.low.Load()) }
func (p *partition) HighWatermark() base.Offset       { return base.Offset(p.high.Load()) }

// learn raises the known offsets.
func (p *partition) learn(r protocol.OffsetRange) {
	raise := func(known *atomic.Int64, to int64) {
		for old := known.Load(); old < to && !known.CompareAndSwap(old, to); {
			old = known.Load()
		}
	}
	raise(&p.high, int64(r.High))
	raise(&p.low, int64(r.Low))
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

// Info keeps the offsets from decreasing when the session moves to a node that lags.
func (p *partition) Info(ctx context.Context) (engine.Info, error) {
	i, err := callAt(ctx, p, protocol.DescribePartition, none{})
	p.learn(protocol.OffsetRange{Low: i.LogStart, High: i.HighWatermark})
	i.LogStart, i.HighWatermark = p.LogStart(), p.HighWatermark()
	return i, err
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
