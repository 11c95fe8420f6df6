package core

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/kafka"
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

// QueuesVersion is the first metadata version with share groups.
const QueuesVersion = raftmeta.MetadataV6

// UsesQueues reports whether share groups may exist. Nodes without them can then no longer join.
func (c *Core) UsesQueues() bool {
	return c.Machine.Image().Settings().MetadataVersion >= QueuesVersion
}

// A node of an earlier version would return expired rows, and as a leader would never delete them. A
// table therefore gets a TTL only once the cluster uses RowExpiryVersion.
const (
	RowExpiryVersion = raftmeta.MetadataV7
	RowTTLProperty   = "leat.row.ttl.ms"
)

// AllowTransactions raises the metadata version to one with transactions, to exclude nodes that
// cannot read transactional partitions.
func (c *Core) AllowTransactions(ctx context.Context) error {
	return c.RaiseVersion(ctx, raftmeta.MetadataV3)
}

// RaiseVersion ensures that the cluster uses a metadata version. If a node is too old, it returns a
// *kafka.Error with kafka.UnsupportedVersion.
func (c *Core) RaiseVersion(ctx context.Context, v raftmeta.MetadataVersion) error {
	if c.Machine.Image().Settings().MetadataVersion >= v {
		return nil
	}
	short, cancel := context.WithTimeout(ctx, ReadyTimeout)
	defer cancel()
	_ = c.AwaitFounders(short) // the error below names any missing node
	_, err := c.ChangeTopics(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		raise, err := raftmeta.PlanVersion(img, v)
		if err != nil {
			return nil, &kafka.Error{Code: kafka.UnsupportedVersion, Text: err.Error()}
		}
		if raise == nil {
			return nil, nil
		}
		return raise, nil
	})
	return err
}

// AllowUpdates returns ErrNoTransactions if any node does not support transactions.
func (c *Core) AllowUpdates(ctx context.Context) error {
	err := c.AllowTransactions(ctx)
	if old := (*kafka.Error)(nil); errors.As(err, &old) && old.Code == kafka.UnsupportedVersion {
		return fmt.Errorf("%w yet: all nodes must support them; upgrade the other nodes: %s", engine.ErrNoTransactions, old.Text)
	}
	return err
}

// ConditionsVersion is the first metadata version whose brokers serve CallValidate, CallLastRecord and
// CallActivity. Only a batch that depends on its partition's last record needs the cluster to use it.
const ConditionsVersion = raftmeta.MetadataV7

// OnePhaseVersion is the first metadata version with one-phase commits. No request raises the version to it,
// because an ordinary Update must not end the option of a rollback.
const OnePhaseVersion = raftmeta.MetadataV8

// TieredStorageVersion is the first metadata version whose Raft snapshots may have references to remote storage.
const TieredStorageVersion = raftmeta.MetadataV9

// JobControlVersion is the first metadata version whose leaders honor actions on jobs, paused queues and a single attempt,
// and run schedules.
const JobControlVersion = raftmeta.MetadataV10

// AllowJobControl raises the metadata version to JobControlVersion, or returns errors.ErrUnsupported.
func (c *Core) AllowJobControl(ctx context.Context) error {
	err := c.RaiseVersion(ctx, JobControlVersion)
	if old, ok := errors.AsType[*kafka.Error](err); ok && old.Code == kafka.UnsupportedVersion {
		return fmt.Errorf("leat: %w: %s", errors.ErrUnsupported, old.Text)
	}
	return err
}

// configVersion returns the metadata version that a resource's configs need.
func configVersion(r raftmeta.Resource, configs map[string]string) raftmeta.MetadataVersion {
	attempts, _ := strconv.Atoi(configs[properties.ShareDeliveryLimit]) // 0 if it is not set
	if r.Kind == raftmeta.ResourceGroup && (configs[properties.SharePaused] == "true" || attempts == 1) {
		return JobControlVersion
	}
	return access.MetadataVersion(r)
}

// CommitsInOnePhase reports whether the cluster uses OnePhaseVersion.
func (c *Core) CommitsInOnePhase() bool {
	return c.Machine.Image().Settings().MetadataVersion >= OnePhaseVersion
}
