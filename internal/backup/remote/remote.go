// Package remote connects a Log to its bucket. It owns the continuous backup (package archive), tiered storage
// (packages tier and segments) and their goroutines, and reports their state.
//
// A Log calls New, Prepare, Acquire, Attach, Start and CheckBucket in that order, and then Close.
package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/segments"
	"github.com/leatlog/leat/internal/backup/tier"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// DefaultInterval is that of Config.
	DefaultInterval = time.Second
	// stallTimeout ends a request that makes no progress.
	stallTimeout = 30 * time.Second
	// tierInterval is the longest time between passes of tiering.
	tierInterval = 30 * time.Second
	// progressInterval is the time between the log lines of a restore.
	progressInterval = 10 * time.Second
)

// Config mirrors leat.RemoteConfig.
type Config struct {
	Bucket    bucket.Bucket
	Interval  time.Duration
	Retention time.Duration
	Name      string
	ReadOnly  bool
	TakeOver  bool
}

// Validate returns a *engine.ConfigError for the first invalid field.
func (c *Config) Validate(clustered bool) error {
	bad := func(field string, value any, rule string) error {
		return &engine.ConfigError{Property: "Remote." + field, Value: fmt.Sprint(value), Rule: rule}
	}
	switch {
	case c.Bucket == nil:
		return bad("Bucket", nil, "must be set")
	case c.Interval < 0 || c.Interval > time.Hour:
		return bad("Interval", c.Interval, "must be from 0 to 1h")
	case c.Retention < 0:
		return bad("Retention", c.Retention, "must not be negative")
	case len(c.Name) > archive.NameBytesMax:
		return bad("Name", c.Name, fmt.Sprintf("must have at most %d bytes", archive.NameBytesMax))
	case c.ReadOnly && c.TakeOver:
		return bad("TakeOver", true, "must not be combined with ReadOnly (--bucket-read-only)")
	case c.ReadOnly && clustered:
		return bad("ReadOnly", true, "must be false in a cluster")
	}
	return nil
}

// Options returns the options of a writer whose directory is dir.
func (c *Config) Options(dir string, clock base.Clock, logger *slog.Logger) archive.Options {
	name := c.Name
	if name == "" {
		host, _ := os.Hostname() // without one, the directory must do
		name = host + ":" + dir
		name = name[:min(len(name), archive.NameBytesMax)]
	}
	return archive.Options{Bucket: Guard(c.Bucket), Name: strings.ToValidUTF8(name, "?"), TakeOver: c.TakeOver, Clock: clock, Logger: logger,
		Interval: cmp.Or(c.Interval, DefaultInterval), Retention: c.Retention, NameIsDefault: c.Name == ""}
}

// Guard returns b with the timeouts that all of leat's requests have.
func Guard(b bucket.Bucket) bucket.Bucket { return bucket.WithTimeouts(b, stallTimeout) }

// Options describe the Log of a Service.
type Options struct {
	Config    *Config // nil if the Log has no bucket
	Clustered bool
	EndBackup bool // as in leat.Config
	FS        db.FS
	Dir       string
	Clock     base.Clock
	Guard     *clockguard.Guard
	Logger    *slog.Logger
	Labels    *goroutine.Labels
	Calls     *calls.Gate
	Memory    memory.Budget
	// RetentionInterval is as in maintenance.Options. Tiering follows it, but runs at least every tierInterval.
	RetentionInterval time.Duration
	// Every is maintenance.Manager.Every.
	Every func(job string, interval time.Duration, pass func(context.Context) (finished bool))
	// OnFailure is archive.Source.OnFailure.
	OnFailure func(err error, lag time.Duration)
}

// Service is the remote storage of a Log. Without a bucket, it only reports what needs one. It is safe for concurrent use
// once Attach has returned.
type Service struct {
	o       Options
	writer  archive.Options
	faults  *statelog.Log
	cache   *segments.Cache // nil without a bucket, like tier
	backup  *archive.Backup // nil unless the Log is standalone and writes to a bucket
	tier    *tier.Manager
	store   *store.Store
	catalog *catalog.Catalog
	engine  engine.Engine

	backupExpected atomic.Bool // see archive.Expected; false if backup is set

	// Only in a cluster.
	readCluster      ReadCluster
	original, copied atomic.Bool           // the result of archive.NodeCopied; neither is set before that
	unreserved       atomic.Pointer[error] // why reserve has failed, or nil
	clones           tier.CloneDetector
	claiming         base.WaitMutex
	claimed          bool
}

// New returns a Service, which must be closed.
func New(o Options) (*Service, error) {
	if o.FS == nil {
		o.FS = db.Disk()
	}
	s := &Service{o: o}
	var err error
	s.o.Dir, err = db.ResolvePath(o.FS, o.Dir)
	if err != nil || o.Config == nil {
		return s, err
	}
	if IsInside(o.Config.Bucket, o.Dir) {
		return s, &engine.ConfigError{Property: "Remote.Bucket", Value: bucket.Location(o.Config.Bucket), Rule: "must not be inside the data directory, or both are lost together"}
	}
	if named, ok := o.Config.Bucket.(fmt.Stringer); ok {
		s.o.Logger = o.Logger.With("bucket", named.String())
	}
	s.writer, s.faults = o.Config.Options(s.o.Dir, o.Clock, s.o.Logger), statelog.New(s.o.Logger, o.Clock)
	s.cache = segments.NewCache(s.writer.Bucket, o.Memory, s.faults)
	return s, nil
}

// IsInside reports whether b keeps its objects in dir or below it.
func IsInside(b bucket.Bucket, dir string) bool {
	return strings.HasPrefix(bucket.Location(b)+"/", bucket.Location(bucket.Dir(dir))+"/")
}

// Segments returns the store's option.
func (s *Service) Segments() db.Segments {
	if s.cache == nil {
		return nil
	}
	return s.cache
}

// ReleaseIdle is segments.Cache.ReleaseIdle.
func (s *Service) ReleaseIdle() (bytes int64) {
	if s.cache == nil {
		return 0
	}
	return s.cache.ReleaseIdle()
}

// Prepare restores the directory of a standalone Log if it is empty, finishes an interrupted restore, and rejects a partial
// copy of a backup. locked is archive.Target.Locked.
func (s *Service) Prepare(ctx context.Context, locked bool) error {
	if s.o.Config != nil && !s.o.Clustered {
		var last *archive.Progress
		began, logged := time.Now(), time.Time{}
		err := archive.Prepare(ctx, s.writer, archive.Target{FS: s.o.FS, Dir: s.o.Dir, Locked: locked, Logger: s.o.Logger, Progress: func(p archive.Progress) {
			last = &p
			if time.Since(logged) >= progressInterval {
				logged = time.Now()
				s.o.Logger.Info("restoring from the bucket", "bytes", p.Bytes, "total_bytes", p.TotalBytes,
					"log_objects", p.LogObjects, "total_log_objects", p.TotalLogObjects)
			}
		}, Retrying: func(err error) {
			s.o.Logger.Warn("restoring from the bucket failed; retrying", "err", err)
		}}, s.o.Config.ReadOnly)
		if err != nil {
			return fmt.Errorf("restoring %s: %w", s.o.Dir, err)
		}
		if last != nil {
			s.o.Logger.Info("restored from the bucket", "as_of", last.Time, "took", time.Since(began).Round(time.Millisecond))
		}
	}
	if err := archive.Finish(archive.Target{FS: s.o.FS, Dir: s.o.Dir, Locked: locked, Logger: s.o.Logger}); err != nil {
		return err
	}
	return backup.RejectPartialCopy(s.o.FS, s.o.Dir)
}

// Acquire begins the backup of a standalone Log's store, in which no write may be in progress.
func (s *Service) Acquire(ctx context.Context, st *store.Store) (err error) {
	if s.o.Config != nil && !s.o.Config.ReadOnly {
		s.backup, err = archive.Open(ctx, s.writer, st, s.o.Dir)
	}
	return err
}

// Attach provides the parts of the Log, before it serves any call. reclaim is tier.Options.Reclaim.
func (s *Service) Attach(st *store.Store, c *catalog.Catalog, e engine.Engine, reclaim func(context.Context)) {
	s.store, s.catalog, s.engine = st, c, e
	if s.o.Config != nil {
		s.tier = tier.New(tier.Options{Bucket: s.writer.Bucket, Catalog: c, Engine: e, Store: st, Guard: s.o.Guard, Faults: s.faults,
			Writable: s.writable, Reclaim: reclaim})
		s.clones = tier.CloneDetector{Bucket: s.writer.Bucket, Configs: e, TakeOver: s.writer.TakeOver, Cluster: func() string {
			_, cluster := s.binding()
			return cluster
		}}
	}
}

// Start starts the background work, which Options.Calls and Close end.
func (s *Service) Start() {
	if err := archive.RemoveCheckpoint(s.store.FS(), s.o.Dir); err != nil {
		s.o.Logger.Warn("removing an interrupted backup snapshot failed", "err", err)
	}
	if s.o.Config == nil {
		for _, alert := range s.Alerts() {
			s.o.Logger.Warn("tiered storage is unavailable", "why", alert)
		}
		return
	}
	s.tier.Measure()
	if s.backup != nil {
		s.backup.Start(archive.Source{Needs: s.tier.Needs, OnFailure: s.o.OnFailure, Label: func() { s.o.Labels.Set(goroutine.Remote) },
			Checkpoint: func(dir string) error { return s.engine.Checkpoint(context.Background(), dir, nil) }})
	}
	if s.o.Clustered {
		var announced uint64
		s.every(tier.WatchInterval, func(ctx context.Context) {
			if progress := s.tier.Progress(ctx); s.watchClones(ctx, progress != announced) {
				announced = progress
			}
		})
	}
	if s.o.RetentionInterval < 0 {
		return
	}
	s.o.Every("tiering", min(s.o.RetentionInterval, tierInterval), s.tier.TierAll)
	if s.o.Clustered {
		s.every(tierInterval, func(ctx context.Context) {
			if s.unreserved.Load() != nil {
				_ = s.reserve(ctx, s.writer) // Alerts reports it
			}
		})
	}
}

// startCollector starts the deletion of a cluster's expired segments. The node must be known not to be a copy.
func (s *Service) startCollector() {
	collector := &tier.Collector{Manager: s.tier, Clones: &s.clones}
	s.o.Every("the deletion of tiered segments", tier.CollectInterval, func(ctx context.Context) bool {
		return s.boundTo() == "" || collector.Collect(ctx)
	})
}

func (s *Service) every(d time.Duration, fn func(context.Context)) {
	s.o.Calls.Every(s.o.Clock, d, func() { s.o.Labels.Set(goroutine.Remote) }, fn)
}

// writable is tier.Options.Writable.
func (s *Service) writable(ctx context.Context) error {
	switch {
	case s.o.Clustered:
		return s.claim(ctx, s.writer)
	case s.backup == nil:
		return tier.ErrReadOnly
	case !s.backup.Acquired():
		return cmp.Or(s.backup.Status().Err, error(engine.ErrClosed))
	}
	return s.backup.CheckOwner(ctx)
}

// Tier applies a topic's local retention on this node now.
func (s *Service) Tier(ctx context.Context, t *catalog.Topic) error {
	if s.tier == nil {
		return nil
	}
	if err := s.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer s.o.Calls.End()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.o.Calls.Context(), func() { cancel(engine.ErrClosed) })()
	return s.tier.Tier(ctx, t)
}

// WaitBackup is leat.Log.WaitBackup.
func (s *Service) WaitBackup(ctx context.Context) error {
	if err := s.o.Calls.Begin(ctx); err != nil {
		return err
	}
	defer s.o.Calls.End()
	if s.backup == nil {
		return fmt.Errorf("leat: %w: only a standalone Log with a writable Config.Remote has a continuous backup", errors.ErrUnsupported)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.o.Calls.Stopping(), func() { cancel(engine.ErrClosed) })()
	return s.backup.Wait(ctx)
}

// StopReads ends the downloads of tiered records, so that no call waits for one.
func (s *Service) StopReads() {
	if s.cache != nil {
		s.cache.Close()
	}
}

// Close completes the backup. It follows the last write, and precedes the store's Close.
func (s *Service) Close() error {
	s.StopReads()
	if s.backup == nil {
		return nil
	}
	return s.backup.Close()
}
