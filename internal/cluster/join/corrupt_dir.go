package join

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// A node whose metadata replica is corrupt asks a peer for a new one before it starts Raft. It keeps its directory's
// id and its data replicas, which may be the only ones.
//
// As after a long outage, the identity names the old replica until the new one has caught up; see meta_replica.go. A node
// that crashes earlier finds the corruption again, repeats its request, and gets the same replica. A salvage or a recovery
// therefore never decides on a part of the metadata.

// ReplaceRequest asks a member to replace the sender's metadata replica.
type ReplaceRequest struct {
	Broker  raftmeta.RegisterBroker `json:"broker"`
	Replica base.ReplicaID          `json:"replica"` // the corrupt one
}

// replaceReply has one of its fields.
type replaceReply struct {
	Replica base.ReplicaID `json:"replica,omitempty"`
	// Rebuild is the reason that the sender must discard all its replicas instead.
	Rebuild string `json:"rebuild,omitempty"`
}

// checkMetaFiles returns storetype.ErrCorrupt if the snapshot or the log of a metadata replica is unreadable, or if a
// salvage has marked the replica as lost. Other errors are no reason to replace it, and starting the replica reports them.
func (j *Joiner) checkMetaFiles(id base.ReplicaID) error {
	c := j.core
	replica := storetype.LogReplica{Shard: raftmeta.MetadataShard, Replica: id}
	err := multiraft.ReadMeta(c.Store, replica, c.Config.RaftFS, filepath.Join(c.Dir, identity.RaftDirectory), discardMachine{})
	if errors.Is(err, storetype.ErrCorrupt) {
		return err
	}
	return nil
}

// replaceCorrupt obtains a successor for a metadata replica that has failed checkMetaFiles, or else rebuilds the node.
// It waits for a quorum of the other nodes until ctx ends.
func (j *Joiner) replaceCorrupt(ctx context.Context, there startupCheck, corruption error) error {
	j.core.Logger.Error("metadata replica is corrupt; replacing it", "err", corruption)
	pause := base.NewBackoff(j.core.Clock, 50*time.Millisecond, time.Second)
	log := waitLog{clock: j.core.Clock}
	for corrupt := j.MetaReplica(); !there.outdated; {
		r, err := j.requestReplacement(ctx, there, corrupt)
		switch {
		case err == nil && r.Rebuild != "":
			return j.rebuildCorrupt(ctx, there, corruption, r.Rebuild)
		case err == nil && j.checkMetaFiles(r.Replica) != nil: // it was catching up when the damage occurred
			corrupt = r.Replica
			continue
		case err == nil:
			j.successor = r.Replica
			return j.core.StoreFailure()
		}
		waiting := j.joinWait(j.identity.ClusterID, "corrupt", j.describe(there.absent, there.responses), err)
		if log.due(waiting) {
			statelog.Waiting(j.core.Logger, slog.LevelInfo, "waiting to join the cluster", "for", waiting)
		}
		if err := pause.Wait(ctx, nil); err != nil {
			return fmt.Errorf("leat: node %d could not replace its corrupt metadata replica; was waiting for %s: %w", j.core.Self, waiting, err)
		}
		there, err = j.queryPeers(ctx)
		if err != nil {
			return err
		}
	}
	return j.rebuildStale(ctx, there) // a peer that was down knows a later state of the directory
}

// requestReplacement returns the first response of a peer to a replaceRequest. Every error is worth a retry.
func (j *Joiner) requestReplacement(ctx context.Context, there startupCheck, corrupt base.ReplicaID) (replaceReply, error) {
	req := ReplaceRequest{Broker: j.Registration(j.identity.ClusterID), Replica: corrupt}
	failure := errors.New("no member of the cluster has responded")
	for _, g := range there.responses {
		if g.err != nil {
			continue
		}
		r, err := rpc.Call[replaceReply](ctx, j.core.Transport, g.RaftAddr, rpc.KindReplace, req)
		if err == nil {
			return r, nil
		}
		failure = fmt.Errorf("node %d: %s", g.Node, causeOf(err))
	}
	return replaceReply{}, failure
}

var errOtherDirectory = errors.New("the node is not registered with this data directory")

// ServeReplace marks a node's metadata replica as lost, and returns its successor.
func (j *Joiner) ServeReplace(ctx context.Context, req ReplaceRequest) (replaceReply, error) {
	if err := j.checkLoaded(); err != nil {
		return replaceReply{}, err
	}
	// Old metadata could make the sender discard its replicas needlessly.
	if err := j.core.MetaShard().ReadIndex(ctx); err != nil {
		return replaceReply{}, err
	}
	var img *raftmeta.Image
	var err error
	for done := false; !done && err == nil; {
		_, img, err = j.core.ChangeMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
			cmd, err := req.plan(img)
			_, done = cmd.(*raftmeta.LoseMetadata)
			return cmd, err
		})
	}
	switch {
	case errors.Is(err, errOtherDirectory), errors.Is(err, raftmeta.UnsupportedVersion):
		return replaceReply{Rebuild: err.Error()}, nil
	case err != nil:
		return replaceReply{}, err
	}
	successor, err := j.awaitMetaReplica(ctx, img, req.Broker.Node, req.Replica)
	return replaceReply{Replica: successor}, err
}

// plan returns a LoseMetadata, or first a command that it requires.
func (r *ReplaceRequest) plan(img *raftmeta.Image) (raftmeta.Command, error) {
	switch known := img.Broker(r.Broker.Node); {
	case known == nil || known.Directory != r.Broker.Directory:
		return nil, errOtherDirectory
	case known.MaxVersion < r.Broker.MaxVersion: // the sender has been upgraded, and its old version would block the next step
		return &r.Broker, nil
	}
	switch raise, err := raftmeta.PlanVersion(img, raftmeta.MetadataV11); {
	case err != nil:
		return nil, err
	case raise != nil:
		return raise, nil
	}
	return &raftmeta.LoseMetadata{Node: r.Broker.Node, Directory: r.Broker.Directory, Replica: r.Replica}, nil
}

// rebuildCorrupt is rebuild for a node whose metadata replica cannot be replaced alone, for the given reason.
func (j *Joiner) rebuildCorrupt(ctx context.Context, there startupCheck, corruption error, reason string) error {
	j.core.Logger.Error("metadata replica is corrupt; rebuilding all replicas from other nodes", "err", corruption, "reason", reason)
	err := j.rebuild(ctx, there, "corrupt")
	if rejected := new(joinRefusedError); errors.As(err, &rejected) {
		err = errors.New(rejected.text) // not an error of the settings
	}
	if err != nil {
		return j.unrepaired(corruption, fmt.Errorf("the metadata cannot be replaced alone (%s), and the node was not rebuilt: %w", reason, err))
	}
	return nil
}

// tooFewPeers describes the way out for a node whose peers have no metadata quorum without it.
func (j *Joiner) tooFewPeers() error {
	if len(j.OtherSeeds()) == 0 {
		return errors.New(`no other node has the metadata, and "leat salvage" cannot restore it: restore a backup`)
	}
	return errors.New(`the other nodes are too few for a quorum: run "leat cluster recover" on an intact node`)
}

// unrepaired returns the error of Open for a corrupt metadata replica that stays.
func (j *Joiner) unrepaired(corruption, cause error) error {
	return fmt.Errorf("leat: node %d: %w; no data was changed: put an intact copy of the file back, or see docs/how-to/disaster-recovery.md "+
		"under \"Corrupt files\"; %w", j.core.Self, corruption, cause)
}

// discardMachine has no state.
type discardMachine struct{}

func (discardMachine) Apply(base.RaftIndex, []byte) []byte { return nil }
func (discardMachine) Snapshot(io.Writer) error            { return nil }
func (discardMachine) Restore(io.Reader) error             { return nil }
