package produce

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bufpool"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const syncTime = 100 * time.Millisecond

// fakeLog has every topic, with one partition. It must run in a synctest bubble.
type fakeLog struct {
	Host
	topics    map[string]*Topic
	lookup    func() (*Topic, error) // replaces the next lookup
	sequences []int32                // of the appended batches
	syncErr   error
}

func newFakeProducer(acks Acks) (*Producer, *fakeLog) {
	l := &fakeLog{topics: make(map[string]*Topic)}
	return New(Config{Host: l, Appender: l, Clock: base.SystemClock{}, Labels: new(goroutine.NewLabels("")), Callouts: new(goroutine.Callouts),
		Metrics: new(Metrics), Buffers: new(bufpool.Pool), Acks: acks, BatchBytes: 1 << 20, BufferBytes: 64 << 20}), l
}

func (l *fakeLog) Topic(_ context.Context, name string) (*Topic, error) {
	if lookup := l.lookup; lookup != nil {
		l.lookup = nil
		return lookup()
	}
	if l.topics[name] == nil {
		l.topics[name] = &Topic{Name: name}
		l.topics[name].Set(&State{Parts: make([]engine.Partition, 1), MaxMessageBytes: maxDispatchBytes})
	}
	return l.topics[name], nil
}

func (*fakeLog) Error(_ string, _ int32, err error) error { return err }
func (*fakeLog) RetainsBatches() bool                     { return false }

func (l *fakeLog) Append(appends []*engine.Append, hooks storetype.AppendHooks) error {
	for _, a := range appends {
		l.sequences = append(l.sequences, a.Header.BaseSequence)
	}
	hooks.Enqueued()
	if !hooks.Early {
		return l.AwaitDurable(context.Background())
	}
	for _, a := range appends {
		a.Unsynced = l
	}
	return nil
}

func (l *fakeLog) AwaitDurable(context.Context) error {
	time.Sleep(syncTime)
	return l.syncErr
}

type result chan error

func (r result) Done(_ int32, _ Metadata, err error) { r <- err }

func produceSync(t *testing.T, p *Producer, topic string) error {
	r := make(result, 1)
	if err := p.Add(t.Context(), &engine.Record{Topic: topic}, r, 0); err != nil {
		return err
	}
	p.Store(t.Context())
	return <-r
}

// A partition acknowledges a batch with a repeated sequence number, but does not store it.
func TestOvertakenLookupKeepsSequence(t *testing.T) {
	for name, late := range map[string]func() (*Topic, error){
		"failed":        func() (*Topic, error) { return nil, context.Canceled },
		"deleted topic": func() (*Topic, error) { return &Topic{Name: "t"}, nil },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, l := newFakeProducer(AcksAll)
				defer p.Close()
				require.NoError(t, produceSync(t, p, "other"))
				l.lookup = func() (*Topic, error) {
					require.NoError(t, produceSync(t, p, "t"))
					return late()
				}
				stored := 1
				if produceSync(t, p, "t") == nil {
					stored++
				}
				require.NoError(t, produceSync(t, p, "other"))
				require.NoError(t, produceSync(t, p, "t"))
				require.EqualValues(t, stored, l.sequences[len(l.sequences)-1])
			})
		})
	}
}

func TestBacklogDoesNotStarveOtherPartitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := newFakeProducer(AcksAll)
		defer p.Close()
		require.NoError(t, produceSync(t, p, "busy"))
		r := &engine.Record{Topic: "busy", Value: make([]byte, maxDispatchBytes/maxDispatchBatches)}
		for range 24 {
			require.NoError(t, p.Add(t.Context(), r, nil, Callback))
		}
		began := time.Now()
		require.NoError(t, produceSync(t, p, "quiet"))
		require.LessOrEqual(t, time.Since(began), 3*syncTime)
	})
}

func TestFlushReportsFailureAfterAcknowledgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, l := newFakeProducer(AcksLeader)
		defer p.Close()
		l.syncErr = errors.New("fsync failed")
		require.NoError(t, produceSync(t, p, "t"))
		require.ErrorIs(t, p.Flush(t.Context()), l.syncErr)
		require.ErrorIs(t, p.Flush(t.Context()), l.syncErr, "the record may be another goroutine's")
	})
}

func TestAsynchronousRecordsGatherDuringFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, l := newFakeProducer(AcksLeader)
		for range 100 {
			require.NoError(t, p.Add(t.Context(), &engine.Record{Topic: "t"}, nil, Callback))
			time.Sleep(syncTime / 10)
		}
		require.NoError(t, p.Close())
		require.InDelta(t, 10, len(l.sequences), 1, "batches")
	})
}

func TestSynchronousRecordPassesFsyncOfAsynchronousOne(t *testing.T) {
	for _, settle := range []func(){func() {}, synctest.Wait} {
		synctest.Test(t, func(t *testing.T) {
			p, _ := newFakeProducer(AcksLeader)
			defer p.Close()
			began := time.Now()
			for range 10 {
				require.NoError(t, p.Add(t.Context(), &engine.Record{Topic: "t"}, nil, Callback))
				settle()
				require.NoError(t, produceSync(t, p, "t"))
			}
			require.Zero(t, time.Since(began))
		})
	}
}
