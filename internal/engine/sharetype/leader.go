package sharetype

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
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
	// Buffer is memory that Result.Deliveries may use. After an error, the caller must leave it alone.
	Buffer []queue.Delivery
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

// Page is the result of Leader.List.
type Page struct {
	queue.Page
	// Behind reports that an open transaction hides the last records of the partition.
	Behind bool
}

// Config holds a group's settings.
type Config struct {
	queue.Config
	ReadCommitted bool
	// Keep reports that retention waits for the group.
	Keep bool
	// Internal excludes the group from Manager.Totals and from log lines about jobs.
	Internal bool
}
