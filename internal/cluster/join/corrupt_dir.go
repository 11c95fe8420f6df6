package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// checkMetaFiles returns store.ErrCorrupt if the snapshot or the log of the metadata replica is unreadable, or if a
// salvage has marked the replica as lost. Other errors are no reason for a rebuild, and starting the replica reports them.
func (j *Joiner) checkMetaFiles() error {
	c := j.core
	replica := store.LogReplica{Shard: raftmeta.MetadataShard, Replica: j.MetaReplica()}
	err := replication.ReadMeta(c.Store, replica, c.Config.RaftFS, filepath.Join(c.Dir, identity.RaftDirectory), discardMachine{})
	if errors.Is(err, store.ErrCorrupt) {
		return err
	}
	return nil
}

// rebuildCorrupt is rebuild for a directory that has failed checkMetaFiles.
func (j *Joiner) rebuildCorrupt(ctx context.Context, there startupCheck, corruption error) error {
	err := errors.New("the other nodes are too few for a quorum")
	if len(j.OtherSeeds())-len(there.old) > there.needed {
		j.core.Logger.Error("metadata replica is corrupt; rebuilding all replicas from other nodes", "err", corruption)
		if err = j.rebuild(ctx, there, "corrupt"); err == nil {
			return nil
		}
		if rejected := new(joinRefusedError); errors.As(err, &rejected) {
			err = errors.New(rejected.text) // not an error of the settings
		}
	}
	return fmt.Errorf("leat: node %d: %w; no data was changed: put an intact copy of the file back, or see docs/how-to/disaster-recovery.md "+
		"under \"Corrupt files\"; the node was not rebuilt: %w", j.core.Self, corruption, err)
}

// discardMachine has no state.
type discardMachine struct{}

func (discardMachine) Apply(base.RaftIndex, []byte) []byte { return nil }
func (discardMachine) Snapshot(io.Writer) error            { return nil }
func (discardMachine) Restore(io.Reader) error             { return nil }
