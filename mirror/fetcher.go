package mirror

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
)

// prefetchBytesMax bounds the Fetch requests to all leaders together.
const prefetchBytesMax = 3 * windowMax

// fetcher reads ahead of the copier, with one request in flight to each leader. Unlike kgo's consumer, it leaves batches
// compressed, and shows every error and every offset without a record. Only the copier calls its methods.
type fetcher struct {
	source   *cluster
	client   *client
	window   window
	buffer   *recordbatch.Decompressor
	inFlight map[int32]bool     // by leader
	sessions map[int32]*session // by leader
	rotation int                // a full response omits the last partitions of its request
	results  chan *fetch        // unbuffered, and never closed
	running  sync.WaitGroup
}

// fetch is a request to one leader, with its result.
type fetch struct {
	leader int32
	chunks []*chunk
	began  time.Time
	took   time.Duration
	dials  int64 // of the client, after the first response of the session
	resp   *kmsg.FetchResponse
	err    error
}

// chunk is one partition's part of a response.
type chunk struct {
	cursor     *cursor
	generation int // the cursor's; the chunk is void once they differ
	from, end  int64
	*fetch

	data   *kmsg.FetchResponseTopicPartition
	reader *reader
	failed error // if not nil, data and reader are nil
	// gapChecked is set once the reader has passed its first gap, whose check covers the later ones.
	gapChecked bool
}

func (c *chunk) isVoid() bool { return c.generation != c.cursor.generation }

// start sends a request to each leader of cursors that has none in flight.
func (f *fetcher) start(ctx context.Context, cursors []*cursor) {
	fetches := make(map[int32]*fetch)
	for i := range cursors {
		c := cursors[(i+f.rotation)%len(cursors)]
		if !c.running || c.fetchFailed || f.inFlight[c.leader] || c.isOnTrial() && c.fetchFrom > c.ahead.Next {
			continue
		}
		if fetches[c.leader] == nil {
			fetches[c.leader] = &fetch{leader: c.leader}
		}
		one := fetches[c.leader]
		one.chunks = append(one.chunks, &chunk{cursor: c, generation: c.generation, from: c.fetchFrom, fetch: one})
	}
	leaders := len(fetches) + len(f.inFlight)
	for leader, one := range fetches {
		f.inFlight[leader] = true
		if f.sessions[leader] == nil {
			f.sessions[leader] = new(session)
		}
		isIsolated := one.isolate()
		req, wait := f.sessions[leader].request(one.chunks), fetchWait
		if isIsolated {
			wait = 0
		} else if len(req.Topics) == 0 && len(req.ForgottenTopics) == 0 && f.sessions[leader].isAtEnd() {
			wait = f.source.pace.idleFetchWait()
		}
		req.MaxWaitMillis, req.MinBytes, req.IsolationLevel = int32(wait.Milliseconds()), 1, 1
		req.MaxBytes = int32(min(f.window.bytes, prefetchBytesMax/leaders))
		f.running.Go(func() {
			one.began = time.Now()
			one.resp, one.err = req.RequestWith(ctx, f.client.Broker(int(leader)))
			one.took, one.dials = time.Since(one.began), f.client.dials.Load()
			select {
			case f.results <- one:
			case <-ctx.Done():
			}
		})
	}
}

// finish takes a result, and returns its chunks that are not void.
func (f *fetcher) finish(result *fetch) (chunks []*chunk) {
	delete(f.inFlight, result.leader)
	type key struct {
		name      string // before version 13
		id        [16]byte
		partition int32
	}
	got, bytes := make(map[key]*kmsg.FetchResponseTopicPartition), 0
	if result.err == nil {
		result.err = kerr.ErrorForCode(result.resp.ErrorCode)
		for _, t := range result.resp.Topics {
			for i := range t.Partitions {
				got[key{t.Topic, t.TopicID, t.Partitions[i].Partition}] = &t.Partitions[i]
				bytes += len(t.Partitions[i].RecordBatches)
			}
		}
	}
	s := f.sessions[result.leader]
	result.err = cmp.Or(s.checkWithheld(result), result.err)
	f.window.observe(bytes, result.took)
	switch {
	case result.err == nil:
		s.advance(result)
		result.dials = s.dials
	case s.epoch > 0 && isAny(result.err, kerr.FetchSessionIDNotFound, kerr.InvalidFetchSessionEpoch, kerr.FetchSessionTopicIDError):
		s.epoch = 0
		return nil
	default:
		s.epoch = 0
		f.window.reset()
	}
	for _, c := range result.chunks {
		t, n := s.parts[c.cursor].topic, c.cursor.Partition
		p, err := cmp.Or(got[key{id: t.wireID, partition: n}], got[key{name: t.name, partition: n}]), result.err
		if err == nil && p == nil && result.resp.ThrottleMillis > 0 {
			continue
		}
		switch p = s.resolve(c.cursor, p); {
		case c.isVoid():
			continue
		case err != nil:
		case p != nil:
			err = kerr.ErrorForCode(p.ErrorCode)
			c.cursor.rest.fetched += len(p.RecordBatches)
		default:
			err, s.epoch = adminclient.ErrNoResult, 0
		}
		if err != nil {
			c.failed, c.cursor.fetchFailed = f.source.partitionError(t, n, err), true
		} else {
			c.data, c.reader, c.end = p, newReader(p, c.from, f.buffer), endOf(p, c.from)
			c.cursor.fetchFrom = c.end
			if c.end > c.from {
				f.rotation = c.cursor.index + 1
			}
		}
		chunks = append(chunks, c)
	}
	return chunks
}
