package kafka

import (
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const (
	// produceVersionMin is the first version with v2 record batches. Older versions are rejected,
	// but still advertised because clients infer features from them.
	produceVersionMin = 3
	// produceVersionZstd is the first version in which zstd is allowed (KIP-110).
	produceVersionZstd = 7
	// produceVersionLeader is the first version in which a non-leader returns the current leader
	// and its endpoint (KIP-951).
	produceVersionLeader = 10
	// produceVersionIDs is the first version with topic IDs (KIP-516).
	produceVersionIDs = 13
	// Batches are stored in their frame's buffer if they fill at least this fraction of it.
	// Otherwise they are copied, so that small batches do not pin a large buffer.
	frameKeptNum, frameKeptDen = 3, 4
	// recordErrorsMax caps the record errors in a Produce response. Otherwise a few request bytes
	// could expand to a hundred response bytes.
	recordErrorsMax = 10_000
)

// produced is the state and result of one partition in a Produce request.
type produced struct {
	of        TopicPartition
	partition *kmsg.ProduceResponseTopicPartition
	append    *Append // nil if the batch was rejected before the append
	flush     bool    // Rules.Flush
	grown     int64   // bytes acquired from Server.recompressed
}

// produce appends the batches of a Produce request. It returns once they are ordered relative to
// later requests. When they are durable, the response is sent and f's memory is released.
func (c *conn) produce(r *request, req *kmsg.ProduceRequest, f frame) error {
	resp, all := c.prepareProduce(req)
	release := func() {
		c.requests.release(f.held)
		for i := range all {
			c.server.recompressed.release(all[i].grown)
		}
	}
	handed := false
	defer func() {
		if !handed {
			release()
		}
	}()
	c.admitTransactions(c.ctx, req, all)
	appends, memory := c.appendsOf(req, all, f)
	c.endProduce(r, req.Acks, &f)
	a := &response{done: memory.Release} // the response has strings that alias the frame
	var failed error
	a.build = func() net.Buffers {
		ok := c.finishProduce(req.Version, all, failed)
		a.failed = !ok
		c.addEndpoints(resp)
		if req.Acks == 0 {
			if !ok {
				return nil // with acks=0, only a disconnect can signal the failure
			}
			return net.Buffers{}
		}
		return net.Buffers{r.encode(resp)}
	}
	if len(appends) == 0 {
		if err := c.send(r, a); err != nil {
			return err
		}
		return c.pipeline.awaitResponses(c.ctx) // the frame counts against the budget until then
	}
	var users atomic.Int32 // references to the frame, which hold its budget: the append and the response
	users.Store(2)
	end := func() {
		if users.Add(-1) == 0 {
			release()
			c.pipeline.appendEnds(f.held)
		}
	}
	a.done = func() {
		memory.Release()
		end()
	}
	a.pending.Store(true)
	if err := c.send(r, a); err != nil {
		return err
	}
	var once sync.Once
	finish := func(err error) {
		once.Do(func() {
			failed = err
			a.pending.Store(false)
		})
	}
	enqueued := make(chan struct{})
	hooks := store.AppendHooks{Enqueued: func() { close(enqueued) }}
	if req.Acks == 0 || req.Acks == 1 && !slices.ContainsFunc(all, func(p produced) bool { return p.flush }) {
		hooks.Applied = func() { // must not block on the client
			finish(nil)
			c.wg.Go(c.flush)
		}
	}
	memory.Hold()
	timeout := max(time.Duration(req.TimeoutMillis)*time.Millisecond, 0)
	handed = true
	c.pipeline.appendBegins(f.held)
	c.wg.Go(func() {
		growStack()
		err := c.server.backend.Append(c.ctx, appends, timeout, hooks)
		memory.Release()
		end()
		finish(err)
		c.flush()
	})
	<-enqueued
	return c.pipeline.awaitAppends(c.ctx)
}

// appendsOf returns a request's appends and its frame's memory. The batches stay in the frame if
// they fill most of it.
func (c *conn) appendsOf(req *kmsg.ProduceRequest, all []produced, f frame) ([]*Append, *store.Memory) {
	appends, bytes := make([]*Append, 0, len(all)), 0
	for _, one := range all {
		if one.append != nil {
			one.append.AcksAll = req.Acks == -1
			appends = append(appends, one.append)
			bytes += len(one.append.Batch)
		}
	}
	memory := f.memory()
	for _, a := range appends {
		if bytes < cap(f.bytes)/frameKeptDen*frameKeptNum {
			a.Batch = append([]byte(nil), a.Batch...)
		} else {
			a.Memory = memory
		}
	}
	return appends, memory
}

// growStack grows a new goroutine's stack to the size it will need in one step. Incremental growth
// copies a deeper stack each time, which costs a tenth of the CPU time of small appends.
//
//go:noinline
func growStack() {
	var room [12 << 10]byte
	runtime.KeepAlive(&room)
}

// memory returns a reference-counted handle that returns the frame's buffer to the pool, or
// nil if the buffer is not pooled.
func (f *frame) memory() *store.Memory {
	if f.pooled == nil {
		return nil
	}
	return store.NewMemory(f.pooled.Free)
}

// addEndpoints adds the endpoints of the leaders named in the response (KIP-951).
func (c *conn) addEndpoints(resp *kmsg.ProduceResponse) {
	var leaders map[int32]struct{}
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			if id := resp.Topics[i].Partitions[j].CurrentLeader.LeaderID; id != NoNode {
				if leaders == nil {
					leaders = make(map[int32]struct{})
				}
				leaders[id] = struct{}{}
			}
		}
	}
	for _, n := range c.endpoints(leaders) {
		b := kmsg.NewProduceResponseBroker()
		b.NodeID, b.Host, b.Port, b.Rack = n.ID, n.Host, n.Port, rackOf(&n)
		resp.Brokers = append(resp.Brokers, b)
	}
}

// finishProduce fills in the result of each batch and reports whether all succeeded.
func (c *conn) finishProduce(version int16, all []produced, failed error) bool {
	ok := true
	for _, one := range all {
		p := one.partition
		if a := one.append; a != nil {
			err := failed
			if err == nil {
				err = a.Err
			}
			if err != nil {
				c.rejectBatch(version, p, fmt.Errorf("partition %d: %w", p.Partition, err))
			} else {
				p.BaseOffset = int64(a.BaseOffset)
				p.LogStartOffset = int64(a.Replica.LogStart())
				if a.Header.TimestampType() == recordbatch.LogAppendTime {
					p.LogAppendTime = a.Header.MaxTimestamp
				}
			}
		}
		ok = ok && p.ErrorCode == 0
	}
	return ok
}
