package share

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
)

// Local is the Leader on the node that leads the partition.
type Local struct {
	m *Manager
	Replica
}

var _ sharetype.Leader = (*Local)(nil)

// Exchange implements Leader.
func (l *Local) Exchange(ctx context.Context, r sharetype.Request) (sharetype.Result, error) {
	var res sharetype.Result
	err := l.do(ctx, &call{
		apply:  func(p *partition) error { return p.acknowledge(&r, &res) },
		then:   func(p *partition) { p.acquire(&r, &res) },
		stored: func(p *partition) error { p.register(&r, &res); return nil },
	})
	if err != nil {
		return sharetype.Result{}, err
	}
	if r.Member.Embedded {
		detach(res.Deliveries)
	}
	return res, nil
}

// Hold implements Leader.
func (l *Local) Hold(ctx context.Context, m queue.Member, owner queue.Owner, acks []queue.Ack) (id int64, err error) {
	err = l.do(ctx, &call{early: true, apply: func(p *partition) (err error) {
		id, err = p.q.Hold(m, owner, acks...)
		return err
	}})
	return id, err
}

// Alter implements Leader.
func (l *Local) Alter(ctx context.Context, c sharetype.Change) error {
	err := l.do(ctx, &call{alone: true, apply: func(p *partition) error { return p.alter(c) }})
	if c.Kind == sharetype.Delete && errors.Is(err, storetype.ErrCorrupt) {
		return l.do(ctx, &call{alone: true, instead: func(p *partition) error { return p.discard(c.Epoch) }})
	}
	return err
}

// Describe implements Leader.
func (l *Local) Describe(ctx context.Context) (info sharetype.Info, err error) {
	err = l.do(ctx, &call{stored: func(p *partition) error { return markCorrupt(p.describe(&info)) }})
	return info, err
}

func (l *Local) do(ctx context.Context, c *call) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	c.done = make(chan struct{})
	if err := l.m.submit(l, c); err != nil {
		return err
	}
	<-c.done
	return c.err
}

func (p *partition) acknowledge(r *sharetype.Request, res *sharetype.Result) error {
	if !p.q.Exists() {
		return sharetype.ErrNoState
	}
	if r.ReclaimMillis > 0 {
		p.q.RequireReclaim(func(m queue.Member) bool { return m == r.Member }, r.ReclaimMillis)
	} else if strings.HasPrefix(r.Member.ID, sharetype.DialedPrefix) {
		p.q.Reclaim(r.Member, r.Presence)
	}
	step := len(r.Acks)
	if r.Independent {
		step = 1
	}
	for i := 0; i < len(r.Acks); i += step {
		if err := p.q.Acknowledge(r.Member, r.Acks[i:i+step]...); err != nil {
			if res.AckErrs == nil {
				res.AckErrs = make([]error, len(r.Acks))
			}
			for n := range step {
				res.AckErrs[i+n] = err
			}
		}
	}
	if r.Leave != 0 {
		p.q.EndLocks(func(m queue.Member) bool { return m == r.Member }, r.Leave)
		delete(p.waiting, r.Member)
	}
	return nil
}

func (p *partition) acquire(r *sharetype.Request, res *sharetype.Result) {
	res.Unreceived = p.q.Unreceived(r.Request)
	switch {
	case r.MaxRecords <= 0 || r.Leave != 0:
		return
	case r.Dead:
		res.Deliveries = p.q.AcquireDead(nil, r.Request)
	default:
		// An unreadable batch must not void the acknowledgements, or the records before it.
		err := p.log.deferring(func() {
			res.Deliveries = p.q.Acquire(slices.Grow(r.Buffer[:0], min(p.acquired, r.MaxRecords)), r.Request)
		})
		res.Refused = p.q.Refused()
		p.acquired = len(res.Deliveries)
		if p.acquired == 0 && errors.Is(err, storetype.ErrDownloading) {
			res.Downloading = true // the partition wakes the waiting members later
		} else if p.acquired == 0 && p.q.MissedTombstone() {
			res.ReadErr = p.missedTombstone()
		} else if p.acquired == 0 {
			res.ReadErr = err
		}
	}
	res.More = p.q.Full()
}

// detach copies the bytes of deliveries, so that a job that runs for long keeps no window in memory.
func detach(deliveries []queue.Delivery) {
	size := 0
	for i := range deliveries {
		size += deliveries[i].Size()
	}
	buf := make([]byte, 0, size)
	for i := range deliveries {
		buf = deliveries[i].MoveTo(buf)
	}
}

func (p *partition) register(r *sharetype.Request, res *sharetype.Result) {
	res.Suspects = p.q.HasSuspects()
	if !r.Member.Embedded {
		res.Locked = time.Duration(p.q.LockedMillis(r.Member)) * time.Millisecond
	}
	if r.Notify != nil && r.MaxRecords > 0 && r.Leave == 0 && len(res.Deliveries) == 0 {
		if len(p.waiting) >= sweepWaiters && p.seen >= p.nextSweep {
			p.nextSweep = p.seen + sweepMillis
			p.notify()
		}
		p.waiting[r.Member] = r.Notify
	}
}

func (p *partition) describe(info *sharetype.Info) (err error) {
	p.log.peeks = true
	defer func() { p.log.peeks = false }()
	info.Exists = p.q.Exists()
	info.Info, err = p.q.Describe()
	if err != nil {
		return err
	}
	info.Backlog, err = p.q.Backlog()
	if err != nil {
		return err
	}
	committed := p.config.ReadCommitted
	unread, _, err := p.Records.CountRecords(info.End-base.Offset(info.Unread), info.End, committed)
	info.UnreadRecords = max(0, unread-info.Skipped)
	if err != nil || !committed {
		return err
	}
	behind, open, err := p.Records.CountRecords(max(info.End, info.Start), p.Records.HighWatermark(), true)
	info.InLines += behind - open
	return err
}

func (p *partition) alter(c sharetype.Change) error {
	q, records := p.q, p.Records
	start := min(max(c.Offset, records.LogStart()), records.HighWatermark())
	epoch, repeated := c.Epoch, c.Epoch != 0 && c.Epoch == q.Epoch()
	if epoch == 0 {
		epoch = q.Epoch()
	}
	switch {
	case c.Kind == sharetype.DeleteRecords:
		q.DeleteRecords(c.Offset)
		return nil
	case c.Kind == sharetype.Delete:
	case q.Exists() && (c.Kind == sharetype.Create || repeated):
		return nil
	case repeated:
		return queue.ErrFencedEpoch
	}
	if q.Exists() {
		// Loading reads few of the keys. Clearing them would hide a corrupt block, which only discard removes.
		if err := p.Backend.Scan(nil, queue.KeysEnd(), func(_, _ []byte) bool { return true }); err != nil {
			return err
		}
	}
	if c.Kind == sharetype.Delete {
		return q.Delete(epoch)
	}
	return q.Reset(epoch, start)
}

// discard deletes the state without loading it.
func (p *partition) discard(epoch int64) error {
	if !p.recovered {
		if _, err := p.Backend.Recover(); err != nil && !errors.Is(err, storetype.ErrCorrupt) {
			return err
		}
	}
	w, err := queue.Discard(p.Backend, epoch, p.m.now())
	if err == nil {
		err = p.Backend.Write(w, func() {})
	}
	return err
}
