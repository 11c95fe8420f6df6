package produce

const (
	// spareBytesIdle limits the buffers that an idle producer keeps for reuse. A busy producer
	// keeps up to buffer.memory.
	spareBytesIdle = 1 << 20
	// spareCompletionsMax and spareCompletionsLenMax limit the number and capacity of the
	// completion slices that are kept for reuse.
	spareCompletionsMax    = 16
	spareCompletionsLenMax = 16 << 10
)

// recycleBuilders returns the builders of sealed batches to the pool.
func (p *Producer) recycleBuilders(batches []*batch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, b := range batches {
		if b.append.Batch == nil {
			b.unsealed = b.builder.Len()
			b.builder, b.lent = nil, false
		} else if !b.lent {
			p.recycleBuilderLocked(b)
		}
	}
}

func (p *Producer) recycleBuilderLocked(b *batch) {
	builder := b.builder
	b.builder = nil
	if int64(p.spareBytes+builder.Cap()) <= p.BufferBytes {
		p.spareBytes += builder.Cap()
		p.spareBuilders = append(p.spareBuilders, builder)
	}
}

// takeBackLocked returns a lent buffer to its builder, and recycles the builder.
func (p *Producer) takeBackLocked(b *batch) {
	if !b.lent {
		return
	}
	b.lent = false
	b.builder.Reset(b.append.Batch)
	b.append.Batch = b.append.Batch[:0]
	p.recycleBuilderLocked(b)
}

// trimSparesLocked frees spare buffers if the producer is idle.
func (p *Producer) trimSparesLocked() {
	if len(p.active) > 0 || len(p.ready) > 0 {
		return
	}
	for p.spareBytes > spareBytesIdle {
		last := len(p.spareBuilders) - 1
		p.spareBytes -= p.spareBuilders[last].Cap()
		p.spareBuilders[last] = nil
		p.spareBuilders = p.spareBuilders[:last]
	}
}

func (p *Producer) recycleLocked(cs []completion) {
	if len(p.spareCompletions) < spareCompletionsMax && cap(cs) > 0 && cap(cs) <= spareCompletionsLenMax {
		clear(cs)
		p.spareCompletions = append(p.spareCompletions, cs[:0])
	}
}
