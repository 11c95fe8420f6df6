package join

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// This file tells the operator what a starting node waits for, and what to do about it.

const (
	// waitLogInterval is the minimum time between log messages about a wait.
	waitLogInterval = 10 * time.Second
	// slowStart is how long after the start of Raft a node first looks for the cause of its wait.
	slowStart = 3 * time.Second
	// callBackTimeout bounds a call back, and leaves time for the response that reports it.
	callBackTimeout = rpc.Timeout - time.Second

	startOrRecover = `start those nodes or, if their disks are lost, see docs/how-to/disaster-recovery.md under "Recovering from quorum loss"`
)

// waitLog limits the log messages of a retry loop.
type waitLog struct {
	clock    base.Clock
	last     string
	loggedAt time.Time
}

// due reports whether to log reason now: the first one, and then each change.
func (w *waitLog) due(reason string) bool {
	now := w.clock.Now()
	if reason == w.last || now.Sub(w.loggedAt) <= waitLogInterval {
		return false
	}
	w.last, w.loggedAt = reason, now
	return true
}

// causeOf describes the failure of a call to a peer.
func causeOf(err error) string {
	refused, ok := errors.AsType[*multiraft.RefusedError](err)
	switch {
	case ok && refused.Reason == multiraft.RefusedCluster:
		return fmt.Sprintf("another cluster, %q, has the address", refused.ClusterID)
	case isHandshakeMismatch(err):
		return fmt.Sprintf("%v; check that this is a Raft address, and that both nodes have the same TLS settings", err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return "timed out"
	}
	return err.Error()
}

// problem describes why a response is not that of the intended member, or returns "" if it is.
func (g *helloResult) problem() string {
	switch {
	case g.err != nil:
		return causeOf(g.err)
	case g.reply.Node != g.Node:
		return fmt.Sprintf("node %d has the address", g.reply.Node)
	case g.reply.ClusterID == "":
		return "its directory is empty"
	}
	return ""
}

// describe lists nodes with their addresses, and with the problems that responses show.
func (j *Joiner) describe(nodes []base.NodeID, responses []helloResult) string {
	peers := j.OtherSeeds()
	var all []string
	for _, node := range slices.Sorted(slices.Values(nodes)) {
		text := fmt.Sprintf("node %d", node)
		if i := slices.IndexFunc(peers, func(m identity.Member) bool { return m.Node == node }); i >= 0 {
			text += " at " + j.locations.resolve(peers[i].RaftAddr)
		}
		if i := slices.IndexFunc(responses, func(g helloResult) bool { return g.Node == node && g.problem() != "" }); i >= 0 {
			text += " (" + responses[i].problem() + ")"
		}
		all = append(all, text)
	}
	return strings.Join(all, ", ")
}

// failures describes the nodes that did not respond as members. It omits seeds that are not among the
// stored peers, if there are any.
func (j *Joiner) failures(responses []helloResult) string {
	var failed []base.NodeID
	for _, g := range responses {
		if g.problem() != "" && (j.NodesKnown() == 0 || j.isKnownPeer(g.Node)) {
			failed = append(failed, g.Node)
		}
	}
	return j.describe(failed, responses)
}

// isNotFenced reports whether a join has to wait until the previous process with the node's id is fenced.
func isNotFenced(err error) bool {
	remote, ok := errors.AsType[*multiraft.RemoteError](err)
	return ok && remote.Code == rpc.CodeNotFenced
}

// joinWait describes what a node waits for after tryToJoin has returned failure. Its directory is "empty",
// "stale" or "corrupt". missing describes the peers that do not respond.
func (j *Joiner) joinWait(clusterID, condition, missing string, failure error) string {
	if isNotFenced(failure) {
		return fmt.Sprintf("the cluster to fence the previous process of node %d, which takes SessionTimeout (--node-session-timeout) once that process has stopped", j.core.Self)
	}
	reason := fmt.Sprintf("a quorum of cluster %q, which must add this node because its directory is %s", clusterID, condition)
	if missing == "" {
		return fmt.Sprintf("%s; last response: %v; check the logs of the other nodes", reason, failure)
	}
	return fmt.Sprintf("%s; unreachable: %s; %s", reason, missing, startOrRecover)
}

// peersWait describes why too few peers have confirmed a member's directory.
func (j *Joiner) peersWait(there startupCheck) error {
	remedy := startOrRecover
	if j.locations.former != "" {
		remedy = "check that the seeds list the addresses at which the peers run now, and " + remedy
	}
	return fmt.Errorf("the directory belongs to cluster %q, but there is no response from %s; %s; to join another cluster, use an empty directory",
		j.identity.ClusterID, j.describe(there.absent, there.responses), remedy)
}

// logSlowStart periodically logs what Open is waiting for after Raft has started, until ctx ends.
func (j *Joiner) logSlowStart(ctx context.Context) {
	timer := time.NewTimer(slowStart)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		reason := j.metadataWait(j.askToCallBack(ctx))
		if ctx.Err() != nil {
			return
		}
		j.waitingFor.Store(&reason)
		statelog.Waiting(j.core.Logger, slog.LevelInfo, "waiting to join the cluster", "for", reason)
		timer.Reset(waitLogInterval)
	}
}

// ExplainWait adds what the node was waiting for to an error of Open, if a context has ended the wait.
func (j *Joiner) ExplainWait(err error) error {
	reason := j.waitingFor.Load()
	if reason == nil || !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w; was waiting for %s", err, *reason)
}

// metadataWait describes why a node whose Raft has started is not active, given the results of askToCallBack.
//
// A node sends its calls on connections that it opens itself, but receives the metadata on connections
// that the controller opens. With a mistyped or blocked address it therefore joins, and then hears of no
// controller, exactly as if the cluster had no quorum. Only the peers can tell the difference.
func (j *Joiner) metadataWait(responses []helloResult) string {
	controller := j.core.Leaders.Get(raftmeta.MetadataShard).Node
	var reached bool
	var blocked []string
	var cause string
	for _, g := range responses {
		switch result := g.reply.CallBack; {
		case g.err != nil || result == nil:
		case result.Failure == "":
			reached = true
		default:
			blocked, cause = append(blocked, fmt.Sprintf("node %d", g.Node)), result.Failure
		}
		controller = cmp.Or(controller, g.reply.Controller)
	}
	addr, missing := j.core.Config.RaftAddr, j.failures(responses)
	switch {
	case len(blocked) > 0:
		who := "the other nodes"
		if reached {
			who = strings.Join(blocked, ", ")
		}
		return fmt.Sprintf("a connection from its peers: %s cannot reach this node at %s (%s); check the address and the firewall", who, addr, cause)
	case controller != 0 && missing != "":
		return fmt.Sprintf("the controller, node %d, to register this node and send it the metadata; unreachable: %s; start those nodes, or check the network", controller, missing)
	case controller != 0:
		return fmt.Sprintf("the controller, node %d, to register this node and send it the metadata", controller)
	case missing != "":
		return fmt.Sprintf("a quorum of metadata voters to elect a controller; unreachable: %s; %s", missing, startOrRecover)
	}
	return fmt.Sprintf("a controller to contact this node at %s; the known peers respond, so check their logs", addr)
}

// callBack is the result of a peer's attempt to reach the sender of a helloRequest.
type callBack struct {
	Failure string `json:"failure,omitempty"` // empty if the sender has responded
}

// askToCallBack asks all peers whether they can reach this node.
func (j *Joiner) askToCallBack(ctx context.Context) []helloResult {
	req, peers := j.hello(), j.OtherSeeds()
	req.CallBack = j.core.Name()
	all := make([]helloResult, len(peers))
	var wg sync.WaitGroup
	for i, m := range peers {
		wg.Go(func() {
			reply, err := rpc.Call[helloReply](ctx, j.core.Transport, m.RaftAddr, rpc.KindHello, req)
			all[i] = helloResult{m, reply, err}
		})
	}
	wg.Wait()
	return all
}

// callBack calls the sender of req at the address at which Raft would look for it.
func (j *Joiner) callBack(ctx context.Context, req helloRequest) *callBack {
	ctx, cancel := context.WithTimeout(ctx, callBackTimeout)
	defer cancel()
	g := helloResult{Member: identity.Member{Node: req.Node, RaftAddr: req.CallBack}}
	g.reply, g.err = rpc.Call[helloReply](ctx, j.core.Transport, g.RaftAddr, rpc.KindHello, j.hello())
	return &callBack{Failure: g.problem()}
}
