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
	// produceVersionMin is the first version whose batches are of format 2. The
	// older ones are advertised, for what clients conclude from it, and refused.
	produceVersionMin = 3
	// produceVersionZstd is the first version in which zstd is allowed (KIP-110).
	produceVersionZstd = 7
	// produceVersionLeader is the first version that tells the leader and where it is
	// to who asked another node (KIP-951).
	produceVersionLeader = 10
	// produceVersionIDs is the first version that names topics by their ids (KIP-516).
	produceVersionIDs = 13
	// frameKeptShare: a batch is stored as it lies in its frame if those of the
	// frame that are stored make up at least three quarters of it. Else they are
	// copied, so that little that is stored does not keep much alive.
	frameKeptNum, frameKeptDen = 3, 4
	// refusedRecordsMax is how many records the answer to a Produce names that were refused. A
	// few bytes of a request would else become a hundred of the answer.
	refusedRecordsMax = 10_000
)

// produced is what becomes of one partition of a Produce.
type produced struct {
	of        TopicPartition
	partition *kmsg.ProduceResponseTopicPartition
	append    *Append // nil if it was refused before
	flush     bool    // Rules.Flush
	grown     int64   // taken from Server.recompressed
}

// produce stores batches. It returns as soon as their order against later requests
// is settled; the answer follows when they are durable. What f holds is released then.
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
	a := &answer{done: memory.Release} // the answer has strings of the frame
	var failed error
	a.build = func() net.Buffers {
		ok := c.finishProduce(req.Version, all, failed)
		a.failed = !ok
		c.addEndpoints(resp)
		if req.Acks == 0 {
			if !ok {
				return nil // all that an acks=0 client can learn is that it is closed
			}
			return net.Buffers{}
		}
		return net.Buffers{r.encode(resp)}
	}
	if len(appends) == 0 {
		if err := c.send(r, a); err != nil {
			return err
		}
		return c.pipeline.awaitAnswers(c.ctx) // until then the frame counts
	}
	var users atomic.Int32 // of the frame, which counts as long: the append and the answer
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
		hooks.Applied = func() { // it must not wait for the client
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

// appendsOf returns what is to be stored of a request, and the memory of its frame, in which
// the batches stay if they are most of it.
func (c *conn) appendsOf(req *kmsg.ProduceRequest, all []produced, f frame) ([]*Append, *store.Memory) {
	appends, bytes := make([]*Append, 0, len(all)), 0
	for _, one := range all {
		if one.append != nil {
			one.append.AcksAll = req.Acks == -1
			appends = append(appends, one.append)
			bytes += len(one.append.Batch)
		}
	}
	memory := c.frameMemory(f)
	for _, a := range appends {
		if bytes < cap(f.bytes)/frameKeptDen*frameKeptNum {
			a.Batch = append([]byte(nil), a.Batch...)
		} else {
			a.Memory = memory
		}
	}
	return appends, memory
}

// growStack gives a new goroutine the stack that it is going to need, at once. It grows step by
// step otherwise, and each time is copied with all the frames that it has by then, which took a
// tenth of the processor time of small appends.
//
//go:noinline
func growStack() {
	var room [12 << 10]byte
	runtime.KeepAlive(&room)
}

// frameMemory returns the memory of a frame, which is used again once the frame is not
// needed any more; nil if it is not.
func (c *conn) frameMemory(f frame) *store.Memory {
	if f.piece == nil {
		return nil
	}
	return store.NewMemory(func() { c.server.memory.put(f.piece) })
}

// addEndpoints tells where the leaders are that the partitions name (KIP-951).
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

// finishProduce fills in what became of the batches. It reports whether all is well.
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
				c.refuse(version, p, fmt.Errorf("partition %d: %w", p.Partition, err))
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
