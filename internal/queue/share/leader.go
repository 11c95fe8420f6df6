package share

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
)

// ErrNoState is returned for a share partition that was deleted or never created.
var ErrNoState = errors.New("share group has no state in the partition")

// DialedPrefix starts the member ids of the workers of dialed Logs, whose locks outlive the leader's process.
const DialedPrefix = "dialed/"

// ReclaimingPrefix starts the ids that dialed Logs choose for workers with queue.Presence.Reclaims.
const ReclaimingPrefix = "reclaiming/"

// Leader is one share partition, at its partition's leader. All methods may be called concurrently.
// They block for a step, which ctx may be unable to cancel. After an error of the Backend, the
// outcome is unknown.
type Leader interface {
	// Exchange applies a member's acknowledgements, and then acquires records for it. It returns
	// ErrNoState.
	Exchange(ctx context.Context, r Request) (Result, error)
	// Hold is queue.Queue.Hold. It may return before the hold is durable; see Backend.Write.
	Hold(ctx context.Context, m queue.Member, owner queue.Owner, acks []queue.Ack) (id int64, err error)
	// Alter applies a change. It returns queue.ErrFencedEpoch, or queue.ErrHeld while a transaction is open.
	Alter(ctx context.Context, c Change) error
	// Describe describes the share partition. Without state, it describes one that starts at the log start.
	Describe(ctx context.Context) (Info, error)
	// List is queue.Queue.List. Without state, all records are ready.
	List(ctx context.Context, l queue.Listing) (Page, error)
	// Act is queue.Queue.Act. It returns ErrNoState.
	Act(ctx context.Context, a queue.Action) (queue.Outcome, error)
	// Select is queue.Queue.Select. It returns ErrNoState.
	Select(ctx context.Context, s queue.Selection) (queue.Selected, error)
}

// Request is the argument of Leader.Exchange.
type Request struct {
	// Request names the member and limits what it acquires. With MaxRecords 0 it acquires nothing.
	queue.Request
	// Acks are applied all or none, as Kafka's protocol requires. With Independent, each succeeds or
	// fails alone, and their order is free.
	Acks        []queue.Ack
	Independent bool
	// Notify, if not nil, is called once after a request that acquired nothing, when records may be
	// available or the share partition has failed. It replaces the member's previous function, may be
	// called before Exchange returns, and must not block.
	Notify func()
	// Leave, unless 0, ends the member's remaining locks with that type, and removes its Notify.
	Leave queue.AckType
	// Direct is set for a Kafka client, which finds the leader itself. A cluster does not forward the request.
	Direct bool
	// Dead acquires the records that are to become dead letters. Only the share partition itself sets it.
	Dead bool
}

// Result is the result of Leader.Exchange.
type Result struct {
	// AckErrs is nil if all acknowledgements were applied. Otherwise it has, for each of them, nil or
	// an error of queue.Queue.Acknowledge.
	AckErrs    []error
	Deliveries []queue.Delivery
	// Unreceived is the result of queue.Queue.Unreceived, for the member to send.
	Unreceived []queue.Ack
	// ReadErr is why no record was acquired, if the log is unreadable at the next one.
	ReadErr error
	// Downloading reports that no record was acquired because the next one is being downloaded from tiered storage.
	Downloading bool
	// More reports that the step was full, so another request may acquire records at once.
	More bool
	// Suspects reports that suspects are waiting for a request that allows one.
	Suspects bool
	// Refused is queue.Queue.Refused.
	Refused int
	// Locked is the time until the last lock of a Kafka client expires, or 0 if it has none.
	Locked time.Duration
}

// Change is an administrative change to a share partition.
type Change struct {
	Kind ChangeKind
	// Epoch fences the late changes of a deposed coordinator. A change with an epoch below the stored
	// one fails, as does creating state with the epoch of its deletion. A Reset with the epoch of the
	// existing state is a retry, and changes nothing. With 0 there is no fencing, and the stored epoch
	// stays.
	Epoch int64
	// Offset is the first offset to deliver. An offset outside the log means its nearer end.
	Offset base.Offset
}

// ChangeKind is the kind of a Change.
type ChangeKind int8

const (
	// Create creates the state, unless it exists.
	Create ChangeKind = iota + 1
	// Reset creates the state, or replaces it unless it is corrupt.
	Reset
	// Delete deletes the state, even if it is corrupt.
	Delete
	// DeleteRecords finishes the records below the offset, including copies. It ignores the epoch.
	DeleteRecords
)

// Info describes a share partition. InLines, and so Lag, also counts the records that read_committed cannot
// reach, because they follow a record of an open transaction.
type Info struct {
	queue.Info
	queue.Backlog
	// Exists is false if the share partition was deleted or never created.
	Exists bool
	// UnreadRecords is Unread without transaction markers and canceled records; see store.Partition.CountRecords.
	UnreadRecords int64
}

// Lag is queue.Info.Lag without the unread offsets that have no record.
func (i *Info) Lag() int64 { return i.Info.Lag() - (i.Unread - i.Skipped) + i.UnreadRecords }

// Local is the Leader on the node that leads the partition.
type Local struct {
	m *Manager
	Replica
}

var _ Leader = (*Local)(nil)

// Exchange implements Leader.
func (l *Local) Exchange(ctx context.Context, r Request) (Result, error) {
	var res Result
	err := l.do(ctx, &call{
		apply:  func(p *partition) error { return p.acknowledge(&r, &res) },
		then:   func(p *partition) { p.acquire(&r, &res) },
		stored: func(p *partition) error { p.register(&r, &res); return nil },
	})
	if err != nil {
		return Result{}, err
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
func (l *Local) Alter(ctx context.Context, c Change) error {
	err := l.do(ctx, &call{alone: true, apply: func(p *partition) error { return p.alter(c) }})
	if c.Kind == Delete && errors.Is(err, storetype.ErrCorrupt) {
		return l.do(ctx, &call{alone: true, instead: func(p *partition) error { return p.discard(c.Epoch) }})
	}
	return err
}

// Describe implements Leader.
func (l *Local) Describe(ctx context.Context) (info Info, err error) {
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

func (p *partition) acknowledge(r *Request, res *Result) error {
	if !p.q.Exists() {
		return ErrNoState
	}
	if r.ReclaimMillis > 0 {
		p.q.RequireReclaim(func(m queue.Member) bool { return m == r.Member }, r.ReclaimMillis)
	} else if strings.HasPrefix(r.Member.ID, DialedPrefix) {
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

func (p *partition) acquire(r *Request, res *Result) {
	res.Unreceived = p.q.Unreceived(r.Request)
	switch {
	case r.MaxRecords <= 0 || r.Leave != 0:
		return
	case r.Dead:
		res.Deliveries = p.q.AcquireDead(nil, r.Request)
	default:
		// An unreadable batch must not void the acknowledgements, or the records before it.
		err := p.log.deferring(func() {
			res.Deliveries = p.q.Acquire(make([]queue.Delivery, 0, min(p.acquired, r.MaxRecords)), r.Request)
		})
		res.Refused = p.q.Refused()
		p.acquired = len(res.Deliveries)
		if p.acquired == 0 && errors.Is(err, storetype.ErrDownloading) {
			res.Downloading = true // the partition wakes the waiting members later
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

func (p *partition) register(r *Request, res *Result) {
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

func (p *partition) describe(info *Info) (err error) {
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

func (p *partition) alter(c Change) error {
	q, records := p.q, p.Records
	start := min(max(c.Offset, records.LogStart()), records.HighWatermark())
	epoch, repeated := c.Epoch, c.Epoch != 0 && c.Epoch == q.Epoch()
	if epoch == 0 {
		epoch = q.Epoch()
	}
	switch {
	case c.Kind == DeleteRecords:
		q.DeleteRecords(c.Offset)
		return nil
	case c.Kind == Delete:
	case q.Exists() && (c.Kind == Create || repeated):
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
	if c.Kind == Delete {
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
