package txn

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// TV1 and TV2 clients compete for one transactional id, crash mid-transaction, and send late and
// duplicate requests, while writes fail and the node restarts. Every transaction must be atomic,
// match the outcome reported to its client, and eventually end.
func TestTransactionsAreAtomic(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runModel(t, seed) })
		})
	}
}

// model is a node that is restarted while clients use it.
type model struct {
	*world
	begun time.Time

	life sync.RWMutex // write-locked during a restart
	boot int          // counts restarts

	late     sync.WaitGroup // abandoned requests that are still in flight
	reported sync.Map       // transaction tag -> whether its client was told that it committed
}

const modelTime = time.Minute

func runModel(t *testing.T, seed uint64) {
	rng := rand.New(rand.NewPCG(seed, 0))
	m := &model{world: newWorld(t, nil), begun: time.Now()}
	m.separate = rng.IntN(2) == 0
	if rng.IntN(2) == 0 { // exhaust the epochs during the run
		m.lastID = 1
		m.has("id", value{producer: Producer{1, epochMax - int16(rng.IntN(20))}, previous: none, next: none, last: none, timeout: time.Minute,
			state: StateEmpty, started: none, updated: time.Now().UnixMilli()})
	}
	faults := rand.New(rand.NewPCG(seed, 1)) // used with the store locked
	m.fail = func(int) fault {
		if faults.IntN(20) > 0 || time.Since(m.begun) > modelTime {
			return faultNone
		}
		return fault(faults.IntN(4))
	}
	var clients sync.WaitGroup
	for n := range 3 {
		clients.Go(func() {
			c := &modelClient{model: m, name: fmt.Sprint(n), connected: m.begun, rng: rand.New(rand.NewPCG(seed, uint64(2+n)))}
			c.run(t.Context())
		})
	}
	clients.Go(func() {
		for time.Since(m.begun) < modelTime {
			time.Sleep(time.Duration(rng.IntN(8000)) * time.Millisecond)
			m.life.Lock()
			m.boot++
			m.restart()
			m.life.Unlock()
		}
	})
	clients.Wait()
	m.late.Wait()
	require.NoError(t, m.c.Load(t.Context(), 0))
	time.Sleep(2 * time.Minute) // open transactions time out
	m.check(t)
}

// check verifies what consumers of the partitions would see.
func (m *model) check(t *testing.T) {
	m.mu.Lock()
	defer m.mu.Unlock()
	outcome, ended := make(map[string]bool), 0
	for tp, d := range m.data {
		for id, p := range d.producers {
			require.False(t, p.open, "a transaction of producer %d hangs in %v", id, tp)
		}
		for i, b := range d.batches {
			if b.marker {
				continue
			}
			var end *batch
			for j := i + 1; end == nil; j++ {
				if d.batches[j].marker && d.batches[j].producer.ID == b.producer.ID {
					end = &d.batches[j]
				}
			}
			before, known := outcome[b.tag]
			require.False(t, known && before != end.commit, "transaction %s is torn", b.tag)
			outcome[b.tag] = end.commit
			if reported, ok := m.reported.Load(b.tag); ok {
				require.Equal(t, reported, end.commit, "the client of transaction %s was told something else", b.tag)
				ended++
			}
		}
	}
	require.Positive(t, ended, "no transaction ended as it was told")
}

// modelClient is an application that runs transactions in sequence.
type modelClient struct {
	*model
	name      string
	rng       *rand.Rand
	connected time.Time
	boot      int // model.boot when the client connected
	count     int
}

var (
	errGaveUp  = errors.New("the client gave up")
	errRefused = errors.New("the partition refuses the batch")
)

func (c *modelClient) run(ctx context.Context) {
	for time.Since(c.begun) < modelTime {
		tv2 := c.rng.IntN(2) == 0
		var former *Producer
		for more := true; more && time.Since(c.begun) < modelTime; {
			req := InitRequest{TransactionalID: "id", Timeout: 5 * time.Second, Expected: former}
			p, err := call(c, func(to *Coordinator, connected time.Time) (Producer, error) {
				req := req
				req.Arrival = connectedAt(connected)
				return to.InitProducerID(ctx, req)
			})
			if err != nil {
				break // another client owns the id
			}
			for err == nil && c.rng.IntN(20) > 0 {
				p, err = c.transact(ctx, p, tv2)
			}
			former, more = &Producer{p.ID, p.Epoch}, tv2 && err == nil
		}
		time.Sleep(time.Duration(c.rng.IntN(5000)) * time.Millisecond)
	}
}

// transact runs one transaction and returns the Producer for the next.
func (c *modelClient) transact(ctx context.Context, p Producer, tv2 bool) (Producer, error) {
	c.count++
	tag := fmt.Sprintf("%s-%d", c.name, c.count)
	commit := c.rng.IntN(3) > 0
	for _, n := range c.rng.Perm(4)[:1+c.rng.IntN(4)] {
		tp := base.TopicPartition{Topic: "t", Partition: int32(n)}
		if !tv2 {
			if _, err := call(c, func(to *Coordinator, connected time.Time) (struct{}, error) {
				return struct{}{}, to.AddPartitions(ctx, AddRequest{TransactionalID: "id", Producer: p, Partitions: []base.TopicPartition{tp}, Arrival: connectedAt(connected)})
			}); err != nil {
				return p, err
			}
		}
		if c.rng.IntN(10) == 0 { // an abandoned batch arrives late
			late := *c
			late.rng = rand.New(rand.NewPCG(c.rng.Uint64(), 0))
			c.late.Go(func() {
				time.Sleep(time.Millisecond << late.rng.IntN(12))
				_ = late.produce(ctx, p, tv2, tp, fmt.Sprintf("%s late in %d", tag, n))
			})
		}
		if err := c.produce(ctx, p, tv2, tp, tag); err != nil {
			commit = false
			break
		}
	}
	if c.rng.IntN(15) == 0 {
		return p, errGaveUp // the client crashes
	}
	next, err := call(c, func(to *Coordinator, connected time.Time) (Producer, error) {
		return to.End(ctx, EndRequest{TransactionalID: "id", Producer: p, Commit: commit, TV2: tv2, Arrival: connectedAt(connected)})
	})
	if err == nil {
		c.reported.Store(tag, commit)
		return next, nil
	}
	if !tv2 && errors.Is(err, ErrState) {
		c.t.Errorf("somebody else ended transaction %s: %v", tag, err)
	}
	return p, err
}

// produce appends a batch as a partition leader does.
func (c *modelClient) produce(ctx context.Context, p Producer, tv2 bool, tp base.TopicPartition, tag string) error {
	for range 2 {
		c.mu.Lock()
		s := c.partition(tp).producer(p.ID)
		ended, part := s.ended, s.open && s.epoch == p.Epoch
		c.mu.Unlock()
		if !part {
			missing, err := call(c, func(to *Coordinator, _ time.Time) ([]base.TopicPartition, error) {
				req := AddRequest{TransactionalID: "id", Producer: p, TV2: tv2, Partitions: []base.TopicPartition{tp}}
				if tv2 {
					return nil, to.AddPartitionsPlaced(ctx, req)
				}
				return to.Verify(ctx, req)
			})
			if err != nil || len(missing) > 0 {
				return errRefused
			}
			if c.rng.IntN(10) == 0 { // the leader is slow, and the transaction may end meanwhile
				time.Sleep(time.Duration(c.rng.IntN(6000)) * time.Millisecond)
			}
		}
		c.mu.Lock()
		d := c.partition(tp)
		switch {
		case p.Epoch < s.epoch:
			c.mu.Unlock()
			return errRefused
		case s.ended == ended:
			s.open, s.epoch = true, p.Epoch
			d.batches = append(d.batches, batch{producer: p, tag: tag})
			c.mu.Unlock()
			return nil
		}
		c.mu.Unlock() // a transaction ended meanwhile; check again
	}
	return errRefused
}

// call retries a request until it gets a response. Some attempts arrive late or lose their
// response, and the client then reconnects.
func call[T any](c *modelClient, send func(to *Coordinator, connected time.Time) (T, error)) (T, error) {
	var zero T
	for range 1000 {
		c.life.RLock()
		if c.boot != c.model.boot {
			c.boot, c.connected = c.model.boot, time.Now()
		}
		c.life.RUnlock()
		connected, boot := c.connected, c.boot
		deliver := func() (T, error) {
			c.life.RLock()
			to, now := c.c, c.model.boot
			c.life.RUnlock()
			if boot != now {
				return zero, errGaveUp // the restart closed the connection
			}
			return send(to, connected)
		}
		time.Sleep(time.Duration(c.rng.IntN(30)) * time.Millisecond)
		value, err := zero, errGaveUp
		switch c.rng.IntN(20) {
		case 0: // arrives after later requests
			late := time.Millisecond << c.rng.IntN(12)
			c.late.Go(func() {
				time.Sleep(late)
				_, _ = deliver() // the response is discarded
			})
		case 1:
			_, _ = deliver() // the response is lost
		default:
			value, err = deliver()
		}
		switch {
		case errors.Is(err, errGaveUp), errors.Is(err, ErrLate), errors.Is(err, ErrClosed):
			time.Sleep(time.Millisecond)
			c.connected = time.Now()
		case errors.Is(err, ErrNotAvailable), errors.Is(err, ErrConcurrent):
			time.Sleep(20 * time.Millisecond)
		default:
			return value, err
		}
	}
	return zero, errGaveUp
}
