package bench

import (
	"database/sql"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/mattn/go-sqlite3"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"
	"maragu.dev/goqite"
)

// handleJobs calls fn b.N times, on jobHandlers goroutines.
func handleJobs(b *testing.B, fn func() error) {
	var started atomic.Int64
	var handlers errgroup.Group
	for range jobHandlers {
		handlers.Go(func() (err error) {
			for err == nil && started.Add(1) <= int64(b.N) {
				err = fn()
			}
			return err
		})
	}
	must(b, handlers.Wait())
}

// benchJetStreamQueue drains a stream with the work queue retention policy. Acknowledgements are
// asynchronous, as in Log.Work, and as many may be outstanding as in a queue of leat.
func benchJetStreamQueue(b *testing.B, mode jetStreamMode) {
	in, err := openJetStream(b.Context(), Config{Dir: dataDir(b)}, mode)
	must(b, err)
	defer func() { must(b, in.Close()) }()
	drainJetStream(b, in.(*jetStreamInstance))
}

func drainJetStream(b *testing.B, in *jetStreamInstance) {
	const pendingMax = 2000
	ctx := b.Context()
	conn, js, err := in.connect()
	must(b, err)
	defer conn.Close()
	config := in.mode.stream(0, 1)
	config.Retention = jetstream.WorkQueuePolicy
	stream, err := js.CreateStream(ctx, config)
	must(b, err)
	in.partitions = 1
	p, err := in.NewProducer(ctx, Throughput)
	must(b, err)
	values := NewValues(jobBytes)
	for range b.N {
		must(b, p.Send(ctx, nil, values.Next()))
	}
	must(b, p.Flush(ctx))
	must(b, p.Close())
	consumer, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: queueName, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: pendingMax})
	must(b, err)

	timeJobs(b, func() {
		jobs := make(chan jetstream.Msg, pendingMax)
		consuming, err := consumer.Consume(func(m jetstream.Msg) { jobs <- m }, jetstream.PullMaxMessages(pendingMax))
		must(b, err)
		defer consuming.Stop()
		handleJobs(b, func() error { return (<-jobs).Ack() })
		for ; ; time.Sleep(time.Millisecond) {
			info, err := stream.Info(ctx)
			if must(b, err); info.State.Msgs == 0 {
				return
			}
		}
	})
}

// goqiteSchema has the columns and the index that goqite's queries use.
const goqiteSchema = `
CREATE TABLE goqite (
	queue TEXT, body BLOB, timeout TEXT, priority INTEGER, received INTEGER DEFAULT 0,
	id TEXT PRIMARY KEY DEFAULT (hex(randomblob(16))), created REAL DEFAULT (julianday()));
CREATE INDEX next_job ON goqite (queue, priority DESC, created)`

// benchGoqite drains a goqite queue in a SQLite database that fsyncs its write-ahead log at each commit.
func benchGoqite(b *testing.B) {
	ctx := b.Context()
	db, err := sql.Open("sqlite3", filepath.Join(dataDir(b), "queue.db")+"?_journal=WAL&_sync=FULL")
	must(b, err)
	defer func() { must(b, db.Close()) }()
	db.SetMaxOpenConns(1) // as goqite recommends
	_, err = db.ExecContext(ctx, goqiteSchema)
	must(b, err)
	q := goqite.New(goqite.NewOpts{DB: db, Name: queueName, Timeout: time.Minute})
	tx, err := db.BeginTx(ctx, nil)
	must(b, err)
	values := NewValues(jobBytes)
	for range b.N {
		must(b, q.SendTx(ctx, tx, goqite.Message{Body: values.Next()}))
	}
	must(b, tx.Commit())

	timeJobs(b, func() {
		handleJobs(b, func() error {
			m, err := q.ReceiveAndWait(ctx, time.Millisecond)
			if err != nil {
				return err
			}
			return q.Delete(ctx, m.ID)
		})
	})
}
