package mirror

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// fetchWait is how long a Fetch waits for records. A partition that resumes can wait as long for the next one.
	fetchWait = 2 * time.Second
	// prefetchBytesMax bounds the Fetch requests to all leaders together.
	prefetchBytesMax = 3 * windowMax
)

// fetcher reads ahead of the copier, with one request in flight to each leader. Unlike kgo's consumer, it leaves batches
// compressed, and shows every error and every offset without a record. Only the copier calls its methods.
type fetcher struct {
	source   *cluster
	client   *client
	window   window
	buffer   *recordbatch.Decompressor
	inFlight map[int32]bool // by leader
	rotation int            // a full response omits the last partitions of its request
	results  chan *fetch    // unbuffered, and never closed
	running  sync.WaitGroup
}

// fetch is a request to one leader, with its result.
type fetch struct {
	leader int32
	chunks []*chunk
	began  time.Time
	took   time.Duration
	dials  int64 // of the client, after the response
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
}

func (c *chunk) isVoid() bool { return c.generation != c.cursor.generation }

// start sends a request to each leader of cursors that has none in flight.
func (f *fetcher) start(ctx context.Context, cursors []*cursor) {
	fetches := make(map[int32]*fetch)
	for i := range cursors {
		c := cursors[(i+f.rotation)%len(cursors)]
		if !c.running || f.inFlight[c.leader] {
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
		req := one.request(int32(min(f.window.bytes, prefetchBytesMax/leaders)))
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

func (f *fetch) request(bytes int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.IsolationLevel = int32(fetchWait.Milliseconds()), 1, bytes, 1
	for _, c := range f.chunks {
		t := c.cursor.route.source
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != t.name {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: t.name, TopicID: t.wireID})
		}
		p, last := kmsg.NewFetchRequestTopicPartition(), &req.Topics[len(req.Topics)-1]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = c.cursor.Partition, c.from, bytes
		last.Partitions = append(last.Partitions, p)
	}
	return req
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
	if f.window.observe(bytes, result.took); result.err != nil {
		f.window.reset()
	}
	for _, c := range result.chunks {
		if c.isVoid() {
			continue
		}
		t, n := c.cursor.route.source, c.cursor.Partition
		p, err := cmp.Or(got[key{id: t.wireID, partition: n}], got[key{name: t.name, partition: n}]), result.err
		switch {
		case err != nil:
		case p != nil:
			err = kerr.ErrorForCode(p.ErrorCode)
		case result.resp.ThrottleMillis > 0:
			continue
		default:
			err = admin.ErrNoResult
		}
		if c.failed = f.source.partitionError(t, n, err); err == nil {
			c.data, c.reader, c.end = p, newReader(p, c.from, f.buffer), endOf(p, c.from)
			if c.cursor.fetchFrom = c.end; c.end > c.from {
				f.rotation = c.cursor.index + 1
			}
		}
		chunks = append(chunks, c)
	}
	return chunks
}
