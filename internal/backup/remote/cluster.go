package remote

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// checkTimeout bounds how long a starting node waits for the bucket.
const checkTimeout = 10 * time.Second

// bucketConfig is the config of a cluster's binding that holds the id of its bucket.
const bucketConfig = "id"

// binding is the resource in which a cluster records its bucket, once it has uploaded to it.
func (s *Service) binding() (r raftmeta.Resource, cluster string) {
	if v, err := s.engine.View(); err == nil {
		cluster = v.Image.ClusterID()
	}
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: "bucket/" + cluster}, cluster
}

// boundTo returns the id of the cluster's bucket, or "".
func (s *Service) boundTo() string {
	r, _ := s.binding()
	return s.engine.Configured(r)[bucketConfig]
}

// claim makes sure that this node's bucket is the cluster's.
func (s *Service) claim(ctx context.Context, writer archive.Options) error {
	s.claiming.Lock()
	defer s.claiming.Unlock()
	if s.claimed {
		_, cluster := s.binding()
		return archive.CheckClaim(ctx, s.writer.Bucket, cluster)
	}
	if err := s.engine.RefreshConfigs(ctx); err != nil {
		return err
	}
	r, cluster := s.binding()
	want := s.boundTo()
	id, err := archive.Claim(ctx, writer, s.store, s.o.Dir, cluster, want)
	if err == nil && want == "" {
		err = s.engine.AlterConfigured(ctx, r, func(now map[string]string) (map[string]string, error) {
			if other := now[bucketConfig]; other != "" && other != id {
				return nil, fmt.Errorf("%w: another node has another bucket; all nodes need the same bucket and prefix", storetype.ErrRemote)
			}
			return map[string]string{bucketConfig: id}, nil
		})
	}
	s.claimed = err == nil
	return err
}

// copiedAlert is for a node that cannot rule out a second cluster with its id, whose segments it would delete.
const copiedAlert = "the data directory was copied or moved, so this node deletes no expired segment from tiered storage. If the original " +
	"will never run again, start once with RemoteConfig.TakeOver (--bucket-take-over); otherwise give this cluster a copy of the bucket first"

// CheckConversion precedes the conversion of a standalone store to a cluster node. It fails if the bucket responds, and holds
// only a backup. After an outage, the node's claim fails instead.
func (s *Service) CheckConversion(ctx context.Context, st *store.Store) error {
	if s.o.Config == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	err := archive.CheckConversion(ctx, s.writer.Bucket, st)
	if errors.Is(err, storetype.ErrRemote) && !archive.IsRejection(err) {
		return nil
	}
	return err
}

// CheckBucket compares the directory's past with its configuration, and reserves a node's bucket. It fails if the bucket
// responds, and has another use, or is not the one that has the tiered records of the cluster or the directory.
func (s *Service) CheckBucket(ctx context.Context) error {
	if err := s.checkInterruption(); err != nil || s.tier == nil || !s.o.Clustered {
		return err
	}
	copied, err := archive.NodeCopied(s.store, s.o.Dir, s.writer.TakeOver)
	if err != nil {
		return err
	}
	s.original.Store(!copied)
	s.copied.Store(copied)
	if copied {
		s.o.Logger.Warn("deleting expired segments is suspended", "why", copiedAlert)
	}
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	writer := s.writer
	writer.Opening = time.Now()
	if err := s.reserve(ctx, writer); archive.IsRejection(err) {
		return err
	} else if err == nil {
		s.watchClones(ctx, true)
	}
	if !copied && s.o.RetentionInterval >= 0 {
		s.startCollector()
	}
	return nil
}

// watchClones looks for a clone of the cluster. A node that is known to be a copy does not hold up its original.
// With changed, the controller also replaces the cluster's token. It reports success.
func (s *Service) watchClones(ctx context.Context, changed bool) bool {
	if s.boundTo() == "" || !s.original.Load() {
		return false
	}
	const key = "clones"
	controller, _ := s.tier.IsController() // Watch needs the metadata too, and returns the error
	err := s.clones.Watch(ctx, changed && controller)
	if err == nil {
		s.faults.End(key)
	} else if ctx.Err() == nil {
		s.faults.Begin(slog.LevelWarn, key, "", err, "deleting expired segments is suspended")
	}
	return err == nil
}

// reserve reserves a node's bucket for its cluster, so that no backup is written there.
func (s *Service) reserve(ctx context.Context, writer archive.Options) (err error) {
	if _, cluster := s.binding(); s.boundTo() != "" || s.store.HasRemote() {
		err = s.claim(ctx, writer)
	} else if cluster != "" { // until its first upload, the cluster may still change its bucket
		_, err = archive.Claim(ctx, writer, s.store, s.o.Dir, cluster, "")
	}
	const key = "reserve"
	if err == nil {
		s.unreserved.Store(nil)
		s.faults.End(key)
	} else {
		s.unreserved.Store(new(err))
		s.faults.Begin(slog.LevelWarn, key, "", err, "checking the bucket failed; it is checked again before an upload")
	}
	return err
}
