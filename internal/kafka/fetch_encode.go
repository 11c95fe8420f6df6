package kafka

import (
	"encoding/binary"
	"net"

	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// copiedBytes is the largest batch that is copied into the response buffer, which is cheaper than
// writing it as a separate buffer.
const copiedBytes = 1 << 10

// encodeFetch encodes a Fetch response. Only small batches are copied.
func encodeFetch(c *conn, r *request, code kafkatype.Code, session int32, parts []fetched) net.Buffers {
	e := fetchEncoder{flexible: r.api.Flexible(r.version)}
	e.buf = r.appendHeader(nil)
	e.int32(r.throttle)
	if r.version >= fetchVersionSession {
		e.int16(int16(code))
		e.int32(session)
	}
	included := parts[:0]
	for i := range parts {
		if !parts[i].silent {
			included = append(included, parts[i])
		}
	}
	topics := 0
	for i := range included {
		if i == 0 || included[i].key != included[i-1].key {
			topics++
		}
	}
	e.arrayLen(topics)
	for len(included) > 0 {
		n := 1
		for n < len(included) && included[n].key == included[0].key {
			n++
		}
		if r.version >= fetchVersionIDs {
			e.buf = append(e.buf, included[0].key.id[:]...)
		} else {
			e.string(included[0].key.name)
		}
		e.arrayLen(n)
		for i := range n {
			e.partition(r.version, &included[i])
		}
		e.tags()
		included = included[n:]
	}
	e.endpoints(c.endpoints(e.leaders))
	return e.finish()
}

// fetchEncoder builds a response as a list of buffers: encoded fields interleaved with batches.
type fetchEncoder struct {
	flexible bool
	out      net.Buffers
	buf      []byte             // the buffer being appended to
	size     int                // total bytes in out
	leaders  map[int32]struct{} // leaders whose endpoints the response must include
}

func (e *fetchEncoder) int16(v int16) { e.buf = binary.BigEndian.AppendUint16(e.buf, uint16(v)) }
func (e *fetchEncoder) int32(v int32) { e.buf = binary.BigEndian.AppendUint32(e.buf, uint32(v)) }
func (e *fetchEncoder) int64(v int64) { e.buf = binary.BigEndian.AppendUint64(e.buf, uint64(v)) }

func (e *fetchEncoder) tags() {
	if e.flexible {
		e.buf = append(e.buf, 0)
	}
}

// arrayLen writes the length of an array or byte string.
func (e *fetchEncoder) arrayLen(n int) {
	if e.flexible {
		e.buf = binary.AppendUvarint(e.buf, uint64(n+1))
	} else {
		e.int32(int32(n))
	}
}

func (e *fetchEncoder) string(s string) {
	if e.flexible {
		e.buf = binary.AppendUvarint(e.buf, uint64(len(s)+1))
	} else {
		e.int16(int16(len(s)))
	}
	e.buf = append(e.buf, s...)
}

func (e *fetchEncoder) partition(version int16, f *fetched) {
	hw, stable, start := int64(f.fetch.HighWatermark), int64(f.fetch.LastStable), int64(f.fetch.LogStart)
	if f.replica == nil {
		hw, stable, start = -1, -1, -1
	}
	e.int32(f.number)
	e.int16(int16(f.code))
	e.int64(hw)
	e.int64(stable)
	if version >= 5 {
		e.int64(start)
	}
	e.arrayLen(len(f.fetch.Aborted))
	for _, a := range f.fetch.Aborted {
		e.int64(a.ProducerID)
		e.int64(int64(a.First))
		e.tags()
	}
	if version >= 11 {
		e.int32(f.preferred)
	}
	e.arrayLen(f.fetch.Bytes)
	for _, b := range f.fetch.Batches {
		if len(b) <= copiedBytes {
			e.buf = append(e.buf, b...)
			continue
		}
		e.cut()
		e.out = append(e.out, b)
		e.size += len(b)
	}
	if !f.code.AboutLeader() || f.moved.Leader == kafkatype.NoNode {
		e.tags()
		return
	}
	e.currentLeader(version, &f.moved)
}

// currentLeader writes the tagged field that names the leader.
func (e *fetchEncoder) currentLeader(version int16, at *kafkatype.Location) {
	if !e.flexible {
		return
	}
	const tag, size = 1, 4 + 4 + 1
	e.buf = append(e.buf, 1, tag, size)
	e.int32(at.Leader)
	e.int32(int32(at.Epoch))
	e.tags()
	if version >= fetchVersionEndpoints {
		if e.leaders == nil {
			e.leaders = make(map[int32]struct{})
		}
		e.leaders[at.Leader] = struct{}{}
	}
}

// endpoints ends the response with the tagged field for leader endpoints.
func (e *fetchEncoder) endpoints(nodes []kafkatype.Node) {
	if len(nodes) == 0 {
		e.tags()
		return
	}
	in := fetchEncoder{flexible: true}
	in.arrayLen(len(nodes))
	for i := range nodes {
		n := &nodes[i]
		in.int32(n.ID)
		in.string(n.Host)
		in.int32(n.Port)
		if n.Rack == "" {
			in.buf = append(in.buf, 0) // null
		} else {
			in.string(n.Rack)
		}
		in.tags()
	}
	e.buf = append(e.buf, 1, 0)
	e.buf = binary.AppendUvarint(e.buf, uint64(len(in.buf)))
	e.buf = append(e.buf, in.buf...)
}

// cut moves the current buffer to out.
func (e *fetchEncoder) cut() {
	if len(e.buf) > 0 {
		e.out = append(e.out, e.buf)
		e.size += len(e.buf)
		e.buf = nil
	}
}

func (e *fetchEncoder) finish() net.Buffers {
	e.cut()
	binary.BigEndian.PutUint32(e.out[0], uint32(e.size-4)) // the first buffer starts with the length prefix
	return e.out
}
