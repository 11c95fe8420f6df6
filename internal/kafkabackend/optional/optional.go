// Package optional declares the parts of a kafka.Backend and a kafka.Replica that package kafka finds by type assertion.
// A method with another signature would silently disable its feature, so package kafkabackend asserts each
// interface at compile time.
//
// A type parameter stands for the type of that name in package kafka, which imports this package.
package optional

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/wire/eraseapi"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// TableReader is a Backend that has tables. On any node, ReadTable adds the requested rows to page
// until it is full.
type TableReader interface {
	ReadTable(ctx context.Context, req *tableapi.Request, page *tableapi.Builder) error
}

// Eraser is a Backend that serves the polls of package eraseapi.
type Eraser interface {
	PollErasure(ctx context.Context, id string) ([]eraseapi.Status, error)
}

// StateReporter is a Backend with topic properties that describe the node. They are returned only if requested by name.
type StateReporter[ConfigEntry any] interface{ NodeState() []ConfigEntry }

// ShareBackend is the optional part of a Backend that has share groups (KIP-932).
type ShareBackend[Topic any] interface {
	// ShareGroups reports whether share groups can be used yet.
	ShareGroups() bool
	// ShareConfig returns a group's settings, and whether its members may renew locks. It fails for
	// an invalid group ID.
	ShareConfig(group string) (c share.Config, renewable bool, err error)
	// ShareTopics returns the topics in which a group may have state.
	ShareTopics(ctx context.Context, group string) ([]string, error)
	// ExchangeShare is share.Leader.Exchange, for a partition that this node leads.
	ExchangeShare(ctx context.Context, t Topic, partition int32, group string, r share.Request) (share.Result, error)
}

// ShareExporter is a Backend that exports the state of share groups for a backup.
type ShareExporter interface {
	ExportShares(ctx context.Context, req share.ExportRequest) (share.ExportResponse, error)
}

// Redriver is a Backend that can redrive the dead letters of a queue. It calls authorize, before it
// changes anything, with the topic that it will read and those that it may write to.
type Redriver interface {
	Redrive(ctx context.Context, group string, authorize func(from string, to []string) error) (int, error)
	// CreatesDeadLetterTopic reports whether the group's first dead letter would create the topic.
	CreatesDeadLetterTopic(group, topic string) bool
	// AdoptedDeadLetterTopic returns the existing topic that the group would get by default if it were created now, or "".
	AdoptedDeadLetterTopic(ctx context.Context, group string) (string, error)
}

// QueueOperator is a Backend that serves the requests of package queueapi. It calls authorize before it reads or changes
// anything in a topic.
type QueueOperator interface {
	OperateQueue(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (queueapi.Response, error)
}

// RowReader is a Replica that stores the rows of a table.
type RowReader interface {
	Row(key []byte) (r store.Row, ok bool, err error)
}

// TieredReplica is a Replica whose oldest records may be only in a bucket.
type TieredReplica interface {
	LocalStart() (base.Offset, error)
	AwaitMaxTimestamp(ctx context.Context) (int64, error)
}

// TieredTopic is a Topic that reports its remote.storage.enable.
type TieredTopic interface {
	IsTiered() bool
}

// RecordCounter is a Replica that has store.Partition.CountRecords.
type RecordCounter interface {
	CountRecords(from, to base.Offset, committed bool) (n, open int64, err error)
}
