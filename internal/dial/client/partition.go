package client

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// confirmTimeout limits, in real time, the wait for leaders to confirm floors.
const confirmTimeout = 2 * time.Second

// partition implements engine.Partition.
type partition struct {
	c        *Client
	topic    string
	ref      protocol.Ref
	id       base.PartitionID // only of this Client
	domain   uint64
	high     floor
	low      atomic.Int64  // as last reported
	lowEpoch atomic.Uint64 // the session that has reported low
	history  history
	// describedLow and describedHigh are the highest offsets in any engine.Info. Readers do not trust them.
	describedLow, describedHigh floor
}

var _ engine.Partition = (*partition)(nil)

func (p *partition) ID() base.PartitionID                { return p.id }
func (p *partition) Local() (engine.LocalReplica, error) { return nil, engine.ErrNoReplica }
func (p *partition) Opened() engine.LocalReplica         { return nil }
func (p *partition) LogStart() base.Offset               { return base.Offset(p.low.Load()) }
func (p *partition) HighWatermark() base.Offset          { return p.high.load() }

// learn raises the known offsets. A new session replaces the log start offset, because readers would otherwise skip
// records after a rollback.
func (p *partition) learn(r protocol.OffsetRange) {
	epoch := p.c.link.Epoch()
	if p.lowEpoch.Load() != epoch {
		p.low.Store(0)
		p.lowEpoch.Store(epoch)
	}
	p.high.raise(epoch, r.High)
	for old := p.low.Load(); old < int64(r.Low) && !p.low.CompareAndSwap(old, int64(r.Low)); {
		old = p.low.Load()
	}
}

func (p *partition) Bounds(ctx context.Context) (low, end base.Offset, err error) {
	return p.LeaderBounds(ctx)
}

func (p *partition) LeaderBounds(ctx context.Context) (low, end base.Offset, err error) {
	call, r, err := keep(ctx, p.c, protocol.Bounds, at(p, none{}))
	p.learn(r)
	if err == nil {
		p.high.confirm(call.Epoch, r.High)
		p.describedLow.confirm(call.Epoch, r.Low)
		p.describedHigh.confirm(call.Epoch, r.High)
	}
	return r.Low, r.High, p.c.explain(ctx, err, p)
}

// confirmFloors asks the leaders of partitions for their offsets. Without a reply, the floors stay, and the next report
// below them causes another attempt: a replica can be described and read without its leader.
func confirmFloors(ctx context.Context, partitions ...*partition) {
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	var asked errgroup.Group
	asked.SetLimit(verifyingMax)
	for _, p := range partitions {
		asked.Go(func() error {
			_, _, err := p.LeaderBounds(ctx)
			return err
		})
	}
	if err := asked.Wait(); err != nil {
		partitions[0].c.o.Logger.Debug("confirming offsets failed; keeping the known ones", "topic", partitions[0].topic, "error", err)
	}
}

func (p *partition) StableEnd(ctx context.Context) (base.Offset, error) {
	end, err := callAt(ctx, p, protocol.StableEnd, none{})
	p.learn(protocol.OffsetRange{High: end})
	if err == nil && p.high.unconfirmed() { // Changes starts to read at high
		_, _, err = p.LeaderBounds(ctx)
	}
	return end, err
}

func (p *partition) CountRecords(ctx context.Context, from, to base.Offset, committed bool) (int64, error) {
	return callAt(ctx, p, protocol.CountRecords, protocol.CountRequest{From: from, To: to, Committed: committed})
}

func (p *partition) OffsetForTime(ctx context.Context, ms int64) (base.Offset, time.Time, error) {
	r, err := callAt(ctx, p, protocol.OffsetForTime, ms)
	return r.Offset, r.Time, err
}

// Trim is a step of the server's maintenance; see Client.DeleteRecords.
func (p *partition) Trim(context.Context, base.Offset) (storetype.TrimStats, error) {
	return storetype.TrimStats{}, engine.ErrDialed
}

func (p *partition) Info(ctx context.Context) (engine.Info, error) {
	i, err := callAt(ctx, p, protocol.DescribePartition, none{})
	if err == nil {
		neverLower(ctx, map[*partition]*engine.Info{p: &i})
	}
	return i, err
}

// neverLower keeps the described offsets from decreasing when the session moves to a node that lags.
func neverLower(ctx context.Context, infos map[*partition]*engine.Info) {
	var lower []*partition
	for p, i := range infos {
		epoch := p.c.link.Epoch()
		p.describedLow.raise(epoch, i.LogStart)
		p.describedHigh.raise(epoch, i.HighWatermark)
		if p.describedLow.unconfirmed() || p.describedHigh.unconfirmed() {
			lower = append(lower, p)
		}
	}
	confirmFloors(ctx, lower...)
	for p, i := range infos {
		i.HighWatermark = p.describedHigh.load()
		i.LogStart = min(p.describedLow.load(), i.HighWatermark) // another call may be changing both
	}
}

func (p *partition) Row(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	return p.get(ctx, protocol.Get, key)
}

func (p *partition) StaleRow(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	return p.get(ctx, protocol.GetStale, key)
}

func (p *partition) get(ctx context.Context, op protocol.Op[protocol.At[[]byte], *storetype.Row], key []byte) (storetype.Row, bool, error) {
	r, err := callAt(ctx, p, op, key)
	if err == nil {
		err = p.c.catchUp(ctx)
	}
	if r == nil || err != nil {
		return storetype.Row{Offset: base.NoOffset}, false, err
	}
	return *r, true, err
}
