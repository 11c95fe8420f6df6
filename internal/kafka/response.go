package kafka

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// response is a response that is queued to be written in request order.
type response struct {
	pending atomic.Bool // build must not be called yet; call flush after clearing it
	build   func() net.Buffers
	held    int64  // bytes of conn.responses, released after the write
	done    func() // optional; called once the result of build is no longer in use

	api    *apiMeter // nil if the response is not metered
	begun  time.Time // when the request was read
	failed bool      // set before build returns
}

// send queues a response and writes the queued responses that are ready. It blocks while the queue
// is full.
func (c *conn) send(r *request, a *response) error {
	a.api, a.begun = &c.server.meter.apis[r.api.Key], r.begun
	if err := c.pipeline.push(c.ctx, a); err != nil {
		c.release(a)
		return err
	}
	c.flush()
	return nil
}

// flush writes the ready responses at the head of the queue, unless another goroutine is writing.
func (c *conn) flush() {
	for a := c.pipeline.next(); a != nil; a = c.pipeline.next() {
		c.write(a)
		c.pipeline.written()
	}
}

// write writes one response. On error it closes the connection, and later responses are dropped.
func (c *conn) write(a *response) {
	defer c.release(a)
	if c.ctx.Err() != nil {
		return
	}
	if bufs := a.build(); bufs == nil {
		c.close(ClosedUnsaid) // there is no response, so only a disconnect can signal the failure
	} else if err := c.writeBuffers(bufs); err != nil {
		why := ClosedNetwork
		if errors.Is(err, os.ErrDeadlineExceeded) {
			why = ClosedSlow
		}
		c.close(why)
	}
	a.api.observe(time.Since(a.begun), a.failed)
}

// release frees the resources of a response that was written or dropped.
func (c *conn) release(a *response) {
	if a.done != nil {
		a.done()
	}
	c.responses.release(a.held)
}

// writeBuffers writes bufs in chunks, with a deadline for each chunk.
func (c *conn) writeBuffers(bufs net.Buffers) error {
	total := int64(0)
	for _, b := range bufs {
		total += int64(len(b))
	}
	t, pieceBytes := c.newTransfer(total, responseChunkTime, c.responses), chunkBytes
	if _, ok := c.net.(*tls.Conn); ok { // it cannot continue after a timeout
		pieceBytes = progressBytes
	}
	for len(bufs) > 0 {
		n, size := 0, 0
		for n < len(bufs) && (n == 0 || size+len(bufs[n]) <= pieceBytes) {
			size += len(bufs[n])
			n++
		}
		piece := bufs[:n:n]
		bufs = bufs[n:]
		if size > pieceBytes { // a single oversized buffer
			rest := piece[0][pieceBytes:]
			piece = net.Buffers{piece[0][:pieceBytes]}
			bufs = append(net.Buffers{rest}, bufs...)
		}
		for len(piece) > 0 {
			if err := c.net.SetWriteDeadline(t.deadline()); err != nil {
				return err
			}
			written, err := piece.WriteTo(c.net)
			c.server.meter.bytesOut.Add(written)
			if err != nil && (written < progressBytes || !errors.Is(err, os.ErrDeadlineExceeded)) {
				return err
			}
		}
	}
	return nil
}

// partitionList collects the distinct partitions of a request.
type partitionList struct {
	list []kafkatype.TopicPartition
	seen map[kafkatype.TopicPartition]struct{}
}

func (l *partitionList) add(topic string, partitions ...int32) {
	if l.seen == nil {
		l.seen = make(map[kafkatype.TopicPartition]struct{})
		l.list = []kafkatype.TopicPartition{} // nil would mean all partitions
	}
	for _, n := range partitions {
		if p := (kafkatype.TopicPartition{Topic: topic, Partition: n}); first(l.seen, p) {
			l.list = append(l.list, p)
		}
	}
}
