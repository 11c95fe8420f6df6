package multiraft

import (
	"maps"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// retryWindow is how long a producer's retry can join the proposal of its batch.
const retryWindow = 10 * time.Minute

// retries finds the earlier proposal of a batch that a producer retries. It is safe for concurrent use.
//
// A batch that waits behind a backlog outlasts its producer's timeout. A second proposal could only commit after the first,
// and would add to the backlog, so that no attempt would ever end in time.
type retries struct {
	mu        sync.Mutex
	proposals map[batchKey]*pending // whose outcome no caller has seen
	swept     time.Time
}

// batchKey identifies a batch of an idempotent producer as the store does, within one term. The zero value is no batch.
type batchKey struct {
	partition         base.PartitionID
	term              uint64
	producer          int64
	epoch             int16
	sequence, records int32
}

// keyOf returns the key of the batch in a leader's term, if the store would recognize its retry.
func keyOf(c *AppendCommand, term uint64) batchKey {
	h, err := recordbatch.ParseHeader(c.Batch)
	if err != nil || c.Update != nil || h.IsControl() || h.ProducerID < 0 || h.BaseSequence < 0 {
		return batchKey{}
	}
	return batchKey{c.Partition, term, h.ProducerID, h.ProducerEpoch, h.BaseSequence, h.LastOffsetDelta + 1}
}

// find returns the batch's proposal, or nil if there is none or it has failed.
func (r *retries) find(key batchKey) *pending {
	r.mu.Lock()
	p := r.proposals[key]
	r.mu.Unlock()
	if p != nil && p.poll() {
		if _, err := p.appendResult(); err != nil {
			return nil
		}
	}
	return p
}

func (r *retries) add(p *pending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.proposals == nil {
		r.proposals = make(map[batchKey]*pending)
	}
	if p.began.Sub(r.swept) > retryWindow/10 {
		r.swept = p.began
		maps.DeleteFunc(r.proposals, func(_ batchKey, old *pending) bool { return p.began.Sub(old.began) > retryWindow })
	}
	r.proposals[p.batch] = p
}

func (r *retries) remove(p *pending) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.proposals[p.batch] == p {
		delete(r.proposals, p.batch)
	}
}
