package torture

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// faultTxnID is the transactional ID that the faults use in turn.
const faultTxnID = "judge"

// duringTransaction writes a transaction and calls do, which injects a fault and ends the
// transaction. It leaves no transaction open.
func (r *torture) duringTransaction(do func(client *kgo.Client, w *txnWrites, end func())) {
	version, rng := r.rng.IntN(2), rand.New(rand.NewPCG(r.rng.Uint64(), 1))
	for until := time.Now().Add(changeWithin); ; {
		client, err := kgo.NewClient(append(r.clientOf(version, faultTxnID), kgo.TransactionTimeout(changeWithin))...)
		if err != nil {
			r.t.Fatal(err)
		}
		done := false
		if w := r.newTxnProducer(faultTxnID).write(client, rng); w != nil {
			end := func() { done = w.end(r.t.Context(), client, kgo.TryCommit) }
			if do != nil {
				do(client, w, end)
				do, until = nil, time.Now().Add(changeWithin)
			} else {
				end()
			}
		}
		client.Close()
		if done || r.t.Failed() {
			return
		}
		if time.Now().After(until) {
			r.t.Fatalf("invariant 19: no transaction of %s is committed within %v", faultTxnID, changeWithin)
		}
	}
}

// killDeciding crashes a transaction's coordinator after the outcome is decided, but before the
// leader of one of its partitions has received the marker.
func (r *torture) killDeciding() {
	r.duringTransaction(func(client *kgo.Client, w *txnWrites, end func()) {
		ctx, cancel := context.WithTimeout(r.t.Context(), callTimeout)
		defer cancel()
		found := kadm.NewClient(client).FindTxnCoordinators(ctx, faultTxnID)[faultTxnID]
		id := int(found.NodeID)
		if found.Err != nil || r.c.Node(id) == nil {
			end()
			return
		}
		for _, rec := range w.sent {
			if leads := r.c.Leader(rec.Topic, rec.Partition); leads != id {
				r.c.Network().CutOneWay(r.c.Host(id), r.c.Host(leads))
				break
			}
		}
		end()
		r.fault("crash node %d, which has decided a transaction and cannot write all its markers", id)
		r.c.Crash(r.unsynced(), id)
		r.c.Heal()
		r.hold(500)
		r.c.Start(id)
	})
}

// moveCoordinators moves the transaction coordinators to other nodes.
func (r *torture) moveCoordinators() {
	r.fault("other nodes coordinate transactions")
	for range 2 {
		r.reassign("__transaction_state")
		r.hold(700)
	}
}

// rebuildDuringTransaction wipes a node's disk while a transaction is open.
func (r *torture) rebuildDuringTransaction() {
	r.duringTransaction(func(_ *kgo.Client, _ *txnWrites, end func()) {
		id := r.randomNode()
		r.fault("node %d loses its disk, and a transaction is open", id)
		r.c.Wipe(id)
		r.hold(300)
		r.rebuild(id, r.disturbance(id))
		end()
	})
}

// lateRequests replays transactional requests after a delay, as if the client had abandoned the
// first attempt and retried on another connection.
func (r *torture) lateRequests() {
	r.fault("transaction requests are duplicated")
	before := r.late.Load()
	r.repeating.Store(true)
	r.c.Network().ResetAll()
	r.hold(2000)
	for until := time.Now().Add(healWithin); r.late.Load() == before && time.Now().Before(until); {
		r.pause(lateMax) // clients may still be recovering from the previous fault
	}
	r.repeating.Store(false)
	r.c.Network().ResetAll()
	if r.late.Load() == before {
		r.t.Error("no request was duplicated")
	}
}

// lateMax is the maximum delay of a replayed request.
const lateMax = 300 * time.Millisecond

// transactionAPIs lists the APIs whose requests are replayed.
var transactionAPIs = []kmsg.Key{kmsg.Produce, kmsg.InitProducerID, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.EndTxn, kmsg.TxnOffsetCommit, kmsg.WriteTxnMarkers}

// dialTwice calls dial. While requests are being replayed, it first opens a second, older
// connection for the replays.
func (r *torture) dialTwice(ctx context.Context, dial func(context.Context) (net.Conn, error), keys []kmsg.Key) (net.Conn, error) {
	if !r.repeating.Load() {
		return dial(ctx)
	}
	older, err := dial(ctx)
	if err != nil {
		return nil, err
	}
	c, err := dial(ctx)
	if err != nil {
		_ = older.Close()
		return nil, err
	}
	again := make(chan []byte, 64)
	r.clients.Go(func() { r.sendLate(older, again, rand.New(rand.NewPCG(r.seed, r.dialled.Add(1)))) })
	return &repeatedConn{Conn: c, keys: keys, again: again}, nil
}

// sendLate replays requests until the fault ends or it has sent a request for which needsHangUp is
// true.
func (r *torture) sendLate(c net.Conn, requests <-chan []byte, rng *rand.Rand) {
	defer c.Close()
	defer context.AfterFunc(r.ctx, func() { _ = c.Close() })()
	r.clients.Go(func() { _, _ = io.Copy(io.Discard, c) }) // until the connection is closed
	for {
		select {
		case request := <-requests:
			if !r.pause(time.Duration(rng.Int64N(int64(lateMax)))) {
				return
			}
			if _, err := c.Write(request); err != nil {
				return // a real network also loses requests
			}
			r.late.Add(1)
			if needsHangUp(request) {
				return
			}
		case <-time.After(lateMax):
			if !r.repeating.Load() {
				return
			}
		case <-r.ctx.Done():
			return
		}
	}
}

// needsHangUp reports whether a broker recognizes a late request only by the end of its connection: a
// client closes the connection of a request that it abandons.
func needsHangUp(request []byte) bool {
	switch kmsg.Key(binary.BigEndian.Uint16(request[4:])) {
	case kmsg.Produce, kmsg.WriteTxnMarkers:
		return false
	case kmsg.EndTxn:
		return binary.BigEndian.Uint16(request[6:]) < 5
	}
	return !bytes.Contains(request, []byte(access.NodeClient))
}

// repeatedConn copies some requests to the goroutine that replays them.
type repeatedConn struct {
	net.Conn
	keys    []kmsg.Key
	again   chan<- []byte
	partial []byte
}

// Write is not called concurrently.
func (c *repeatedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	c.partial = append(c.partial, b[:n]...)
	for len(c.partial) >= 6 {
		size := 4 + int(binary.BigEndian.Uint32(c.partial))
		if len(c.partial) < size {
			break
		}
		if key := kmsg.Key(binary.BigEndian.Uint16(c.partial[4:])); slices.Contains(c.keys, key) && (key != kmsg.WriteTxnMarkers || onlyV2Markers(c.partial[4:size])) {
			select {
			case c.again <- slices.Clone(c.partial[:size]):
			default: // the queue is full
			}
		}
		c.partial = c.partial[size:]
	}
	return n, err
}

// onlyV2Markers reports whether a request contains only transaction version 2 markers. As in Kafka,
// a version 1 marker that arrives this late may end the producer's next transaction.
func onlyV2Markers(request []byte) bool {
	const clientIDAt = 8
	body := request[clientIDAt+2+binary.BigEndian.Uint16(request[clientIDAt:])+1:] // skip the empty tagged fields
	markers := kmsg.NewPtrWriteTxnMarkersRequest()
	markers.SetVersion(int16(binary.BigEndian.Uint16(request[2:])))
	return markers.ReadFrom(body) == nil && !slices.ContainsFunc(markers.Markers, func(m kmsg.WriteTxnMarkersRequestMarker) bool { return m.TransactionVersion < 2 })
}

// dialClient wraps Cluster.Dial for transactional clients.
func (r *torture) dialClient(ctx context.Context, network, addr string) (net.Conn, error) {
	return r.dialTwice(ctx, func(ctx context.Context) (net.Conn, error) { return r.c.Dial(ctx, network, addr) }, transactionAPIs)
}

// isClientAddr reports whether addr is a Kafka listener address, used by clients and by peers.
func isClientAddr(addr string) bool {
	_, port, err := net.SplitHostPort(addr)
	return err == nil && port == fmt.Sprint(simcluster.ClientPort)
}
