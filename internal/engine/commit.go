package engine

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/tx/turn"
)

// Committer runs transactions: atomic writes, and the reads that they depend on.
type Committer interface {
	MergeCommitter
	// CheckCommit returns ErrNoTransactions if every Commit would.
	CheckCommit(ctx context.Context) error
	// Rows returns a view of the tables, which the caller must close. With current, it includes
	// every write acknowledged before the call and, if its first read is Newest, every transaction
	// that was committed in that table. Without current it may lag, and the caller must have
	// Commit validate its reads.
	Rows(ctx context.Context, current bool) (Rows, error)
	// StaleRows is Rows with the guarantees of leat.Table.AllowStale.
	StaleRows(ctx context.Context) (Rows, error)
	// ReadTx starts a read-only transaction.
	ReadTx(ctx context.Context, w Waiter) ReadTx
	// AwaitRetry backs off before a retry after storetype.ErrRowChanged. tries is the number of
	// attempts so far.
	AwaitRetry(ctx context.Context, tries int) error
	// TakeTurn blocks until no other node has a turn that conflicts with r, and then keeps the
	// updates of other nodes away from its rows until release is called, once, or the lease ends. ok is
	// false if ctx has ended or a leader cannot grant turns.
	TakeTurn(ctx context.Context, r turn.Request) (release func(), ok bool)
	// Stretch extends a timeout that covers reads or commits, while the disks of a cluster are slow.
	Stretch(timeout time.Duration) time.Duration
	// LocksReads reports whether Commit locks the rows that were read, so that a reader can make a
	// writer fail.
	LocksReads() bool
	// Commit atomically stores batches, one per partition and without a producer id, and a group's
	// offsets, if not nil. Readers see all of it at once. An offset of a deleted topic is skipped.
	//
	// The records in seen.Acks are accepted if and only if the commit happens, even without batches. If
	// one is no longer acquired, the error is that of sharetype.Leader.Hold.
	//
	// If a row in seen has changed, the error is storetype.ErrRowChanged. After ErrOutcomeUnknown the
	// commit may or may not have happened. After any other error nothing is stored, and the batches
	// can be reused.
	Commit(ctx context.Context, batches []*Append, seen Seen, offsets *coordinator.CommitRequest) error
}

// CommitHolder lets a backup find or create a moment without commits.
type CommitHolder interface {
	// HoldCommits pauses this node's transaction and update commits for up to txn.HoldMax, or
	// resumes them if on is false.
	HoldCommits(ctx context.Context, on bool) error
	// LastUpdate returns a token that changes with every Commit in a partition that this node leads, unless
	// __transaction_state records that commit. It is empty if such a Commit may be in progress.
	LastUpdate() string
}

// MergeCommitter stores several transactions with one commit; see package merge.
type MergeCommitter interface {
	// MergeDomain returns a number that all partitions of a merged commit must share, or false if p can be in none.
	MergeDomain(p Partition) (domain uint64, ok bool)
	// CommitMerged is Commit for a number of transactions that have read only single rows. It does not retry after a
	// rejection, and waits for no locked row. If ctx ends before the commit has, it also returns the rest of its work.
	CommitMerged(ctx context.Context, batches []*Append, seen Seen, transactions int) (Remainder, error)
}

// A Remainder waits for the end of an interrupted commit, and returns its result as Commit does. It is safe for concurrent use.
type Remainder func(ctx context.Context) error

// Seen is a transaction's read set: the table rows and ranges that its commit depends on, and the acquired
// records that it accepts.
type Seen struct {
	Rows   []RowSeen
	Ranges []RangeSeen
	Lasts  []LastSeen
	AsOf   uint64 // of the oldest Rows view that was read
	Acks   []Acks
	// CallerRetries makes Commit return storetype.ErrRowChanged for a locked row even if nothing was read,
	// instead of waiting for the row.
	CallerRetries bool
	// Began, if not zero, is when the commit began. Its retry timeout then includes the time spent in a merged commit.
	Began time.Time
}

// HasReads reports whether the commit depends on anything that was read.
func (s *Seen) HasReads() bool { return len(s.Rows)+len(s.Ranges)+len(s.Lasts) > 0 }

// RowSeen, RangeSeen and LastSeen correspond to storetype.RowRead, storetype.RangeRead and storetype.LastRead. A
// partition has at most one RangeSeen and one LastSeen.
type (
	RowSeen struct {
		In     Partition
		Key    []byte
		Offset base.Offset
	}
	RangeSeen struct {
		In Partition
		storetype.RangeCondition
	}
	LastSeen struct {
		In Partition
		storetype.LastRecord
	}
)
