package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
)

const (
	// historySpan is how far charts go back.
	historySpan = 10 * time.Minute
	// samplesMax bounds the history. A page that stays open adds a sample every 2 s.
	samplesMax = 360
	// lagGroupsMax bounds the groups whose lag is recorded.
	lagGroupsMax = 200
	// rateSpan is the approximate window of topic rates, and marksMax the number of marks kept for
	// it.
	rateSpan = 20 * time.Second
	marksMax = 4
	// pastLookups bounds the total offset-by-time lookups that backfill the charts. A broker
	// decompresses a batch for each.
	pastLookups = 600
	pastPoints  = 20
)

// history holds the samples taken while pages were open. Its counters are monotonic.
type history struct {
	samples []sample // oldest first
	marks   []mark   // oldest first
	last    *snapshot
	sum     sample // the current totals
}

// sample holds cumulative counters at one time.
type sample struct {
	at       time.Time
	past     bool  // backfilled from record timestamps; has no read counts
	stored   int64 // records
	read     int64 // records that groups have committed
	in, out  int64 // bytes; out is -1 if unknown
	groupLag map[string]int64
	// These are set if the change since the previous sample is unknown.
	storedGap, inGap, readGap bool
}

// mark holds the end offsets of topics at one time, for computing rates.
type mark struct {
	at   time.Time
	ends map[string]int64
}

// traffic holds a Log's byte counters. ok is false for remote brokers and for a cluster node.
type traffic struct {
	in, out int64
	ok      bool
}

// commits returns a counter that changes whenever a standalone Log commits a write or a group's
// assignment changes. It returns -1 for remote brokers and for a cluster node.
func (c *Console) commits() int64 {
	if c.log == nil {
		return -1
	}
	m := c.log.Metrics()
	if m.Cluster.NodeID != 0 {
		return -1
	}
	return int64(m.Storage.CommitLatency.Count) + m.Groups.PartitionsAssigned + m.Groups.PartitionsRevoked + m.Groups.PartitionsLost
}

func (c *Console) traffic() traffic {
	if c.log == nil {
		return traffic{}
	}
	m := c.log.Metrics()
	if m.Cluster.NodeID != 0 {
		return traffic{}
	}
	return traffic{m.Produce.Bytes, m.Fetch.Bytes + max(m.Kafka.BytesOut-c.memory.Sent(), 0), true}
}

// add records a snapshot, and sets the rates of its topics.
func (h *history) add(s *snapshot, t traffic) {
	h.count(s)
	if h.last == nil || !t.ok {
		h.sum.out = -1
	}
	if t.ok {
		h.sum.in, h.sum.out, h.sum.inGap = t.in, t.out, false
	}
	h.sum.at = s.At
	h.sum.groupLag = make(map[string]int64)
	for _, g := range s.Groups[:min(len(s.Groups), lagGroupsMax)] {
		h.sum.groupLag[g.Name] = g.Lag
	}
	h.samples = append(h.samples, h.sum)
	from := 0
	for from < len(h.samples)-1 && (s.At.Sub(h.samples[from].at) > historySpan || len(h.samples)-from > samplesMax) {
		from++
	}
	h.samples = slices.Delete(h.samples, 0, from)
	h.last = s
	h.rate(s)
}

// count adds the changes since the last snapshot to the totals.
func (h *history) count(s *snapshot) {
	last := cmp.Or(h.last, s)
	h.sum.storedGap, h.sum.inGap, h.sum.readGap = false, false, s.GroupsErr != nil || last.GroupsErr != nil
	grow := func(counter *int64, gap *bool, before, now int64) {
		if before < 0 || now < 0 {
			*gap = true
			return
		}
		*counter += max(now-before, 0)
	}
	for _, t := range s.Topics {
		if t.Internal {
			continue
		}
		before := last.sameTopic(t)
		grow(&h.sum.stored, &h.sum.storedGap, before.ends, t.ends)
		grow(&h.sum.in, &h.sum.inGap, before.Bytes, t.Bytes)
	}
	for _, g := range s.Groups {
		before := last.groups[g.Name]
		if before == nil {
			continue
		}
		h.sum.readGap = h.sum.readGap || g.Err != nil || before.Err != nil
		for _, r := range s.consumedSince(last, g) {
			h.sum.read += s.counts.Of(r)
		}
	}
}

// rate sets the rates of topics from their earlier end offsets.
func (h *history) rate(s *snapshot) {
	for len(h.marks) > 1 && s.At.Sub(h.marks[1].at) >= rateSpan {
		h.marks = slices.Delete(h.marks, 0, 1)
	}
	if len(h.marks) > 0 {
		if m := h.marks[0]; s.At.Sub(m.at) >= freshness/2 && s.At.Sub(m.at) < historySpan {
			for _, t := range s.Topics {
				if before, ok := m.ends[t.Name]; ok && before < 0 {
					t.Rate = unknown
				} else if ok {
					t.Rate = max(float64(t.ends-before), 0) / s.At.Sub(m.at).Seconds()
				}
			}
		}
	}
	for _, t := range s.Topics {
		if t.ends < 0 {
			t.Rate = unknown
		}
	}
	if len(h.marks) == 0 || s.At.Sub(h.marks[len(h.marks)-1].at) >= rateSpan/marksMax {
		ends := make(map[string]int64, len(s.Topics))
		for _, t := range s.Topics {
			ends[t.Name] = t.ends
		}
		h.marks = append(h.marks, mark{s.At, ends})
	}
}

// addPast backfills the produce chart from record timestamps, so that it is not empty on the first
// visit. It does nothing if that would take too many lookups.
func (h *history) addPast(ctx context.Context, client *kgo.Client, now *snapshot, t traffic) {
	var topics []*topic
	partitions := 0
	for _, t := range now.Topics {
		if !t.Internal && t.Records < 0 {
			return
		}
		if !t.Internal && t.Records > 0 && partitions+len(t.Partitions) <= pastLookups {
			topics = append(topics, t)
			partitions += len(t.Partitions)
		}
	}
	if len(topics) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout) // a lookup may wait for tiered storage
	defer cancel()
	from := now.At.Add(-historySpan)
	began := listOffsets(ctx, client, topics, from.UnixMilli(), false)
	if began.Err() != nil {
		return
	}
	added := 0
	topics = slices.DeleteFunc(topics, func(t *topic) bool {
		for _, p := range t.Partitions {
			if began.Of(t.Name, p.Number).Offset() >= 0 {
				added += len(t.Partitions)
				return false
			}
		}
		return true // no records in that period
	})
	if added == 0 || pastLookups/added < 2 {
		return
	}
	points := min(pastPoints, pastLookups/added)
	for i := range points {
		at := from.Add(historySpan * time.Duration(i) / time.Duration(points))
		then := began
		if i > 0 {
			then = listOffsets(ctx, client, topics, at.UnixMilli(), false)
		}
		if then.Err() != nil {
			h.samples, h.marks = nil, nil
			return
		}
		var since []adminclient.Unread
		for _, t := range topics {
			for _, p := range t.Partitions {
				since = append(since, now.rangeToEnd(t, p, then.Of(t.Name, p.Number).Offset()))
			}
		}
		counts := countRanges(ctx, client, since)
		one := sample{at: at, past: true, in: t.in}
		m := mark{at: at, ends: make(map[string]int64)}
		for _, t := range topics {
			ends := t.ends
			for _, p := range t.Partitions {
				o := then.Of(t.Name, p.Number).Offset()
				if later := p.End - o; o >= 0 && later > 0 {
					ends -= counts.Of(now.rangeToEnd(t, p, o))
					if n := p.Records(); p.Bytes < 0 {
						one.inGap = true
					} else if n > 0 {
						one.in -= int64(float64(p.Bytes) / float64(n) * float64(later))
					}
				}
			}
			one.stored -= t.ends - ends
			m.ends[t.Name] = ends
		}
		h.samples = append(h.samples, one)
		h.marks = []mark{m}
	}
	for i := len(h.samples) - 2; i >= 0; i-- { // record timestamps need not be monotonic
		a, b := &h.samples[i], &h.samples[i+1]
		a.stored, a.in = min(a.stored, b.stored), min(a.in, b.in)
	}
}

// samples returns a copy of the samples.
func (c *Console) samples() []sample {
	c.state.mu.Lock()
	defer c.state.mu.Unlock()
	return slices.Clone(c.state.history.samples)
}
