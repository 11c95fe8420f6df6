package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/engine"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// The RPCs that nodes make on their Raft addresses: bootstrap, requests to the controller, and
// operations that Kafka's protocol lacks. Requests and responses are JSON, except that callPropose
// carries an encoded command and its result, and that records for workers are binary.
const (
	callHello     uint8 = 1  // helloRequest: a peer's identity, and its view of the sender
	callJoin      uint8 = 2  // joinRequest: add the sender to the cluster
	callPropose   uint8 = 3  // a raftmeta command, to the controller
	callHeartbeat uint8 = 4  // heartbeatRequest, to the controller
	callProgress  uint8 = 5  // progressRequest: a replica's applied index
	callAwait     uint8 = 6  // awaitRequest: wait for a metadata index
	callRetain    uint8 = 7  // retainRequest, to a partition leader
	callElect     uint8 = 8  // electRequest, to a shard leader
	callCompact   uint8 = 9  // compactRequest, to a node with replicas
	callRows      uint8 = 10 // rowsRequest, to a partition leader
	callLock      uint8 = 11 // lockRequest, to a partition leader
	callShare     uint8 = 12 // shareRequest, to a partition leader
	callNotify    uint8 = 13 // notifyRequest: share partitions may have records for the node's workers
	callReplyPart uint8 = 14 // the start of a response to callShare that exceeds a frame
	callGroup     uint8 = 15 // shareGroupRequest, to a group coordinator
	callActivity  uint8 = 19 // activityRequest, to a partition leader
	callSpace     uint8 = 20 // spaceRequest: a node's free space and replica sizes
	callAge       uint8 = 21 // ageRequest: the sender's directory age
	callRebuild   uint8 = 22 // callJoin for a stale directory; earlier versions would skip the safety check
	callHold      uint8 = 23 // holdRequest: briefly pause transaction commits
	callExport    uint8 = 24 // share.ExportRequest: queue state for a backup
	callLocate    uint8 = 26 // locateRequest: the current Raft addresses
	callDisk      uint8 = 30 // diskReport: the sender's disk is full, or no longer full
	callTurn      uint8 = 31 // turnRequest, to a shard leader

	callValidate   uint8 = 40 // validateRequest, to a partition leader
	callLastRecord uint8 = 41 // partitionRequest: the last committed record, to a partition leader
	callTombstones uint8 = 46 // tombstonesRequest, to a node with replicas
)

// The codes of a CallError.
const (
	// callNotLeader means that the node is not the controller. The message is the controller's
	// address, if known.
	callNotLeader uint16 = 1
	// callRetry means that the leader cannot serve the request now, for example because it has lost
	// its quorum without noticing yet, its disk has failed, or it is closing. The request may still
	// have taken effect. callJoin never returns it.
	callRetry uint16 = 2
	// callRejected is a permanent rejection of callJoin or callRebuild. Nodes recognize it by this
	// number, which must have no other meaning for those two calls.
	callRejected uint16 = 2
	// callChanged is store.ErrRowChanged, from callLock and callValidate.
	callChanged uint16 = 3
	// callRemoved is the response to callHeartbeat from a removed node.
	callRemoved uint16 = 4
)

// callTimeout bounds one attempt of a call.
const callTimeout = 5 * time.Second

// serveCall dispatches RPCs from other nodes. The calls that a node needs before it knows its
// cluster are open to any peer; the rest are for members only.
func (c *Node) serveCall(ctx context.Context, from replication.Peer, kind uint8, body []byte) ([]byte, error) {
	if own := c.transport.ClusterID(); own != "" && own == from.ClusterID {
		c.ages.noteContact(from.Node, from.Addr)
	}
	switch kind {
	case callHello:
		return serveJSON(ctx, body, c.boot.serveHello)
	case callJoin:
		return serveJSON(ctx, body, c.boot.serveJoin)
	}
	switch own := c.transport.ClusterID(); {
	case own == "" && kind == callRebuild:
		return nil, errors.New(c.starting().Error()) // drop the code, which means callRejected for this call
	case own == "":
		return nil, c.starting()
	case from.ClusterID != own:
		return nil, fmt.Errorf("node %d must belong to cluster %q for a call of kind %d", from.Node, own, kind)
	}
	c.heard(from.Node)
	switch kind {
	case callRetain, callElect, callCompact, callRows, callActivity, callLock, callTurn, callValidate, callLastRecord, callTombstones, callShare, callGroup, callSpace, callHold, callExport: // these need state that Open sets last
		if !c.serving.Load() {
			return nil, c.starting()
		}
	}
	switch kind {
	case callRebuild:
		return serveJSON(ctx, body, c.boot.serveJoin)
	case callAge:
		return serveJSON(ctx, body, c.ages.serveAge)
	case callLocate:
		return serveJSON(ctx, body, c.locations.serveLocate)
	case callProgress:
		return serveJSON(ctx, body, c.serveProgress)
	case callAwait:
		return serveJSON(ctx, body, c.serveAwait)
	case callRetain:
		return serveJSON(ctx, body, c.serveRetain)
	case callElect:
		return serveJSON(ctx, body, c.serveElect)
	case callCompact:
		return serveJSON(ctx, body, c.serveCompact)
	case callActivity:
		return serveJSON(ctx, body, c.serveActivity)
	case callRows:
		return serveJSON(ctx, body, c.serveRows)
	case callLock:
		return serveJSON(ctx, body, c.serveLock)
	case callTurn:
		return serveJSON(ctx, body, c.serveTurn)
	case callValidate:
		return serveJSON(ctx, body, c.serveValidate)
	case callLastRecord:
		return serveJSON(ctx, body, c.serveLastRecord)
	case callTombstones:
		return serveJSON(ctx, body, c.serveTombstones)
	case callShare:
		return c.forwarder.serve(ctx, from.Node, body)
	case callNotify:
		return serveJSON(ctx, body, c.forwarder.serveNotify)
	case callReplyPart:
		return nil, c.forwarder.serveReplyPart(body)
	case callGroup:
		return serveJSON(ctx, body, c.serveShareGroup)
	case callSpace:
		return serveJSON(ctx, body, c.serveSpace)
	case callDisk:
		return serveJSON(ctx, body, c.serveDisk)
	case callHold:
		return serveJSON(ctx, body, c.serveHold)
	case callExport:
		return serveJSON(ctx, body, c.serveExport)
	case callHeartbeat:
		return serveJSON(ctx, body, c.serveHeartbeat)
	case callPropose:
		res, err := c.proposeHere(ctx, body)
		if err != nil {
			return nil, c.toCallError(err)
		}
		return res.Encode(), nil
	}
	return nil, fmt.Errorf("call kind %d is not supported by this version", kind)
}

// starting returns the error for a call that the node cannot serve yet.
func (c *Node) starting() error {
	return &replication.CallError{Code: callRetry, Message: fmt.Sprintf("node %d is starting", c.self)}
}

// heard resumes metadata replication to a learner, such as a joining node, that has missed entries.
// See replication.Shard.Heard.
func (c *Node) heard(node base.NodeID) {
	meta, s := c.metaShard(), c.machine.Image().Shard(raftmeta.MetadataShard)
	if meta == nil || s == nil {
		return
	}
	if r, ok := s.On(node); ok && r.State != raftmeta.ReplicaVoter {
		meta.Heard(r.ID)
	}
}

func serveJSON[Q, A any](ctx context.Context, body []byte, serve func(context.Context, Q) (A, error)) ([]byte, error) {
	var req Q
	if err := json.Unmarshal(body, &req); err != nil {
		return nil, err
	}
	a, err := serve(ctx, req)
	if err != nil {
		return nil, err
	}
	return json.Marshal(a)
}

// callJSON makes an RPC to the node at addr.
func callJSON[A any](ctx context.Context, t *replication.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Call, addr, kind, req)
}

// askJSON is callJSON over Transport.Ask, for requests that may safely be served twice.
func askJSON[A any](ctx context.Context, t *replication.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Ask, addr, kind, req)
}

func exchangeJSON[A any](ctx context.Context, call func(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error), addr string, kind uint8, req any) (a A, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply, err := call(ctx, addr, kind, body)
	if err != nil {
		return a, err
	}
	return a, json.Unmarshal(reply, &a)
}

// toCallError converts a local error to a CallError that redirects the caller to the controller or
// asks it to retry. Other errors are returned unchanged.
func (c *Node) toCallError(err error) error {
	if errors.Is(err, replication.ErrNotLeader) {
		addr := ""
		if node := c.leaders.Get(raftmeta.MetadataShard).Node; node != c.self {
			addr = c.raftAddr(node)
		}
		return &replication.CallError{Code: callNotLeader, Message: addr}
	}
	// A leader whose disk has failed will be replaced.
	if replication.Retriable(err) || errors.Is(err, replication.ErrClosed) || errors.Is(err, store.ErrFailed) {
		return &replication.CallError{Code: callRetry, Message: err.Error()}
	}
	return err
}

// raftAddr returns a node's Raft name, which the transport resolves, or "" if unknown.
func (c *Node) raftAddr(node base.NodeID) string {
	if b := c.machine.Image().Broker(node); b != nil && !b.Removed {
		return b.RaftAddr
	}
	for _, m := range c.founders() {
		if m.Node == node {
			return m.RaftAddr
		}
	}
	return cmp.Or(c.locations.all()[node].Name, c.cfg.Seeds[uint64(node)])
}

// askLeader calls ask with the addresses of candidate controllers until one is the controller or
// ctx ends. The address "" means this node.
func (c *Node) askLeader(ctx context.Context, ask func(addr string) error) error {
	pause := base.NewBackoff(c.clock, base.LeaderBackoffMin, base.LeaderBackoffMax)
	var last error
	hint := ""
	for {
		changed := c.leaders.Next()
		addr := hint
		if addr == "" {
			if node := c.leaders.Get(raftmeta.MetadataShard).Node; node != 0 && node != c.self {
				addr = c.raftAddr(node)
			} else if node == 0 || c.metaShard() == nil {
				addr = c.nextSeed()
			}
		}
		err := ask(addr)
		if err == nil {
			return nil
		}
		hint = ""
		var remote *replication.RemoteError
		switch {
		case errors.As(err, &remote) && remote.Code == callNotLeader:
			if remote.Message != "" && remote.Message != addr && remote.Message != c.name() {
				hint = remote.Message
			}
		case remote != nil && remote.Code != callRetry:
			return err // the controller's own response
		case isPermanentRejection(err), !isTransient(err):
			return err
		}
		if last = err; hint != "" && pause.First() {
			continue
		}
		if err := pause.Wait(ctx, changed); err != nil {
			return errors.Join(err, fmt.Errorf("controller unreachable: %w", last))
		}
		if c.ctx.Err() != nil {
			return engine.ErrClosed
		}
	}
}

// isPermanentRejection reports whether err is a rejection that a retry cannot fix. A peer that is
// starting or has a failed disk is no reason to give up on the other peers.
func isPermanentRejection(err error) bool {
	var rejected *replication.RefusedError
	return errors.As(err, &rejected) && rejected.Reason != replication.RefusedNotReady && rejected.Reason != replication.RefusedFailed
}

// isTransient reports whether err is a node or network error that a retry may fix.
func isTransient(err error) bool {
	return !errors.Is(err, engine.ErrClosed) && !errors.Is(err, replication.ErrClosed) && !errors.Is(err, store.ErrFailed) && !errors.Is(err, replication.ErrTooLarge)
}

// nextSeed returns, round-robin, the address of a peer that is known without the metadata, or "" if
// there is none.
func (c *Node) nextSeed() string {
	others := c.otherSeeds()
	if len(others) == 0 {
		return ""
	}
	return others[int(c.seedTurn.Add(1))%len(others)].RaftAddr
}
