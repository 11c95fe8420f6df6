package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// AwaitFounders waits until every node with a metadata replica has registered its supported
// versions. Until then, a new cluster accepts nothing that older builds would drop.
func (c *Core) AwaitFounders(ctx context.Context) error {
	w := c.Machine.Watch(nil)
	defer w.Close()
	for {
		d, err := w.Next(ctx)
		if err != nil {
			return fmt.Errorf("leat: node %d: waiting for all initial cluster members: %w", c.Self, err)
		}
		if meta := d.To.Shard(raftmeta.MetadataShard); meta != nil &&
			!slices.ContainsFunc(meta.Replicas, func(r raftmeta.Replica) bool { return d.To.Broker(r.Node) == nil }) {
			return nil
		}
	}
}

// The first metadata version with each feature. Stored metadata may have any version, and stays below
// raftmeta.MetadataVersionBaseline while a node that is down is registered with an old release.
const (
	TransactionsVersion  = raftmeta.MetadataV3
	QueuesVersion        = raftmeta.MetadataV6
	ConditionsVersion    = raftmeta.MetadataV7 // batches that depend on their partition's last record
	RowExpiryVersion     = raftmeta.MetadataV7
	OnePhaseVersion      = raftmeta.MetadataV8 // without it, an Update is a Kafka transaction
	TieredStorageVersion = raftmeta.MetadataV9
	JobControlVersion    = raftmeta.MetadataV10 // actions on jobs, paused queues, a single attempt, and schedules
	StreamsVersion       = raftmeta.MetadataV12
)

// CheckRelease returns an error if a running node, whose highest metadata version is given, is older than the previous release.
func CheckRelease(node raftmeta.NodeID, highest raftmeta.MetadataVersion) error {
	if highest >= raftmeta.MetadataVersionBaseline {
		return nil
	}
	return OldReleaseError(node)
}

// OldReleaseError returns the error for a node that runs a release before the previous one.
func OldReleaseError(node raftmeta.NodeID) error {
	return fmt.Errorf("leat: node %d runs a release before %[2]s, which cannot run beside this one; upgrade it to %[2]s first, "+
		"or stop every such node before you upgrade it%.0[3]w", node, multiraft.PreviousRelease, errors.ErrUnsupported)
}

// HasVersion reports whether the cluster uses at least the metadata version v.
func (c *Core) HasVersion(v raftmeta.MetadataVersion) bool {
	return c.Machine.Image().Settings().MetadataVersion >= v
}

// RequireVersion raises the cluster's metadata version to at least v. If a node is too old, the error names it, and
// matches errors.ErrUnsupported, engine.ErrNoTransactions and engine.ErrNoQueues.
func (c *Core) RequireVersion(ctx context.Context, v raftmeta.MetadataVersion) error {
	if c.HasVersion(v) {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, ReadyTimeout)
	defer cancel()
	_ = c.AwaitFounders(short) // the error below names any missing node
	_, err := c.ChangeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		raise, err := raftmeta.PlanVersion(img, v)
		if err != nil {
			tooOld := &kafkatype.Error{Code: kafkatype.UnsupportedVersion, Text: "leat: " + strings.TrimPrefix(err.Error(), "raftmeta: ")}
			return nil, fmt.Errorf("%w%.0w%.0w%.0w", tooOld, errors.ErrUnsupported, engine.ErrNoTransactions, engine.ErrNoQueues)
		}
		if raise == nil {
			return nil, nil
		}
		return raise, nil
	})
	return err
}

// ChangeVersioned is ChangeTopics for a command that may need a higher metadata version, which decide returns with it.
func (c *Core) ChangeVersioned(ctx context.Context, decide func(*raftmeta.Image) (raftmeta.Command, raftmeta.MetadataVersion, error)) error {
	for {
		var missing raftmeta.MetadataVersion
		_, err := c.ChangeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			cmd, needed, err := decide(img)
			missing = 0
			if needed > img.Settings().MetadataVersion {
				cmd, missing = nil, needed
			}
			return cmd, err
		})
		if err != nil || missing == 0 {
			return err
		}
		if err := c.RequireVersion(ctx, missing); err != nil {
			return err
		}
	}
}

// configVersion returns the metadata version that a resource's configs need.
func configVersion(r raftmeta.Resource, configs map[string]string) raftmeta.MetadataVersion {
	attempts, _ := strconv.Atoi(configs[properties.ShareDeliveryLimit]) // 0 if it is not set
	if r.Kind == raftmeta.ResourceGroup && (configs[properties.SharePaused] == "true" || attempts == 1) {
		return JobControlVersion
	}
	return access.MetadataVersion(r)
}
