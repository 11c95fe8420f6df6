package join

import (
	"context"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/raftmeta"
)

const (
	AgeInterval        = ageInterval
	NewDirectoryAgeGap = newDirectoryAgeGap
)

type Request = joinRequest

func (a age) Outdates(own age) bool { return a.outdates(own) }

func (j *Joiner) OwnAge() age                                    { return j.ages.own() }
func (j *Joiner) KnownAge(node base.NodeID) age                  { return j.ages.knownAge(node) }
func (j *Joiner) AdvanceAge(ctx context.Context) error           { return j.ages.advance(ctx, false) }
func (j *Joiner) AdvanceAgeAtStart(ctx context.Context) error    { return j.ages.advance(ctx, true) }
func (j *Joiner) AdvanceAgeLoop()                                { j.ages.advanceLoop() }
func (j *Joiner) NodesKnown() int                                { return j.nodesKnown() }
func (j *Joiner) PeersNeeded() int                               { return j.peersNeeded() }
func (j *Joiner) Registration(id string) raftmeta.RegisterBroker { return j.registration(id) }

func (j *Joiner) ServeJoin(ctx context.Context, req Request) (joinReply, error) {
	return j.serveJoin(ctx, req)
}

// ReplaceDirectory gives the node the id of a new directory.
func (j *Joiner) ReplaceDirectory() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.identity.Directory = identity.NewDirectory()
}

// LearnOtherDirectory records that a node has had another directory, with a higher age.
func (j *Joiner) LearnOtherDirectory(node base.NodeID) age {
	return j.ages.learn(node, age{identity.NewDirectory(), j.KnownAge(node).Age + newDirectoryAgeGap})
}

// ServeReplace returns the successor of a node's metadata replica.
func (j *Joiner) ServeReplace(ctx context.Context, r raftmeta.RegisterBroker, corrupt base.ReplicaID) (base.ReplicaID, error) {
	reply, err := j.serveReplace(ctx, replaceRequest{Broker: r, Replica: corrupt})
	return reply.Replica, err
}
