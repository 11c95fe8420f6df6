package store

import (
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
)

// FS is the file system that a Store lives on.
type FS = vfs.FS

// Disk is the operating system's.
func Disk() FS { return vfs.Default }

// NewMemFS returns an empty file system in memory.
func NewMemFS() FS { return vfs.NewMem() }

// Options says where a Store lives and what it may use. Zero values mean the
// defaults.
type Options struct {
	// Dir is the directory; it is made if it is missing.
	Dir string
	// FS is the file system; nil means the operating system's.
	FS FS
	// Clock dates the expiry of producer ids; nil means the system's.
	Clock base.Clock
	// Logger receives diagnostics; nil means none.
	Logger *slog.Logger
	// CacheBytes bounds the block cache. Default 32 MiB.
	CacheBytes int64
	// MemTableBytes is the size of one memtable, of which up to four exist under
	// load. Default 16 MiB.
	MemTableBytes int64
	// TailCacheBytes bounds the recent batches kept in memory. Default 32 MiB.
	TailCacheBytes int64
	// ProducerIDExpiration is for how long a silent producer is remembered
	// (producer.id.expiration.ms). Default one day. In a replicated partition it is
	// always one day: see replicatedProducerExpiration.
	ProducerIDExpiration time.Duration
	// ApartBytes is for tests that want much to happen in the value log: every batch of so
	// many bytes goes there, and its files are small. Default 0: minApartBytes and
	// minApartCommit say which go there.
	ApartBytes int
	// GuardSpace makes the store reserve disk space and reject writes before its volume is full; see
	// volume. On a small volume it lowers MemTableBytes.
	GuardSpace bool
	// OnDamage is called when Damages returns more than before. What goes for OnFail goes
	// for it, too.
	OnDamage func()
	// OnFail is called once, when the store stops taking writes. It must not
	// block nor call the store: what it is called from may hold Pebble's locks.
	OnFail func(error)

	// blobMinAge is how old a file of values must be to be written anew. One
	// second, so that a deleted topic frees the files that it shares with others.
	blobMinAge time.Duration
}

func (o Options) withDefaults() Options {
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Clock == nil {
		o.Clock = base.SystemClock{}
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.CacheBytes == 0 {
		o.CacheBytes = 32 << 20
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = 16 << 20
	}
	if o.TailCacheBytes == 0 {
		o.TailCacheBytes = 32 << 20
	}
	if o.ProducerIDExpiration == 0 {
		o.ProducerIDExpiration = 24 * time.Hour
	}
	if o.blobMinAge == 0 {
		o.blobMinAge = time.Second
	}
	return o
}
