package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/leatlog/leat"
)

const (
	envServe = "LEAT_BENCH_SERVE" // makes the process a server: "system directory"
	dialRows = 10_000
)

// BenchmarkDial measures a dialed Log and its peers. Each server is a process of its own, on loopback.
func BenchmarkDial(b *testing.B) {
	for _, client := range []string{"leat", "franz-go"} {
		b.Run("op=produce/system="+client, func(b *testing.B) {
			in := dialRecords(b, client)
			produceValues(b, in, 50_000)
			produceValues(b, in, b.N)
			reportRate(b, int64(b.N), int64(b.N)*size1KiB.bytes)
		})
		b.Run("op=consume/system="+client, func(b *testing.B) { benchDialConsume(b, dialRecords(b, client)) })
	}
	for _, callers := range []int{1, 64} {
		b.Run(fmt.Sprintf("op=get/callers=%d/system=leat", callers), func(b *testing.B) {
			rows := fillRows(b, dialServer(b, nil))
			benchGets(b, callers, func(key []byte) (bool, error) {
				_, ok, err := rows.Get(b.Context(), key)
				return ok, err
			})
		})
		b.Run(fmt.Sprintf("op=get/callers=%d/system=jetstream", callers), func(b *testing.B) { benchJetStreamGet(b, callers) })
	}
	b.Run("op=work/system=leat", func(b *testing.B) {
		q := leatQueue{b, withTopic(b, dialServer(b, nil), 1)}
		q.produce(b.N, nil)
		q.drain(nil)
	})
	b.Run("op=work/system=jetstream-tuned", func(b *testing.B) { drainJetStream(b, remoteJetStream(b, jetStreamTuned)) })
	b.Run("op=update/system=leat", func(b *testing.B) { benchRowUpdates(b, dialServer(b, nil)) })
	b.Run("op=update/system=leat-embedded", func(b *testing.B) { benchRowUpdates(b, openQueue(b, dataDir(b)).log) })
	b.Run("op=process/system=leat", func(b *testing.B) { benchDialProcess(b, 0) })
	b.Run("op=process-other-row/system=leat", func(b *testing.B) { benchDialProcess(b, 1) })
	b.Run("op=idle/system=leat", benchIdleClients)
}

// serveOnce is the main function of a server's process. It prints its address, and ends with its input.
func serveOnce(request string) error {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input too
	}()
	system, dir, _ := strings.Cut(request, " ")
	if system != "leat" {
		in, err := openJetStream(ctx, Config{Dir: dir}, jetStreamMode(system))
		if err != nil {
			return err
		}
		fmt.Println(in.(*jetStreamInstance).url)
		<-ctx.Done()
		return in.Close()
	}
	l, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err == nil {
		fmt.Println(ln.Addr())
		err = l.ServeKafka(ctx, ln, leat.WithKafkaDial())
	}
	return errors.Join(err, l.Close())
}

func startServer(b *testing.B, system string) (addr string, pid int) {
	cmd := exec.Command(os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), envServe+"="+system+" "+dataDir(b)), os.Stderr
	in, err := cmd.StdinPipe()
	must(b, err)
	out, err := cmd.StdoutPipe()
	must(b, err)
	must(b, cmd.Start())
	b.Cleanup(func() { must(b, errors.Join(in.Close(), cmd.Wait())) })
	_, err = fmt.Fscanln(out, &addr)
	must(b, err)
	return addr, cmd.Process.Pid
}

type dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

func dialLog(b *testing.B, addr string, d dialer) *leat.Log {
	l, err := leat.Dial(b.Context(), leat.DialConfig{Addrs: []string{addr}, Dialer: d})
	must(b, err)
	b.Cleanup(func() { must(b, l.Close()) })
	return l
}

func dialServer(b *testing.B, d dialer) *leat.Log {
	addr, _ := startServer(b, "leat")
	return dialLog(b, addr, d)
}

func remoteJetStream(b *testing.B, mode jetStreamMode) *jetStreamInstance {
	url, _ := startServer(b, string(mode))
	return &jetStreamInstance{url: url, mode: mode}
}

func withTopic(b *testing.B, l *leat.Log, partitions int) *leat.Log {
	_, err := l.CreateTopic(b.Context(), Topic, leat.TopicConfig{Partitions: partitions})
	must(b, err)
	return l
}

// dialRecords returns a client of a leat server. It needs no closing.
func dialRecords(b *testing.B, client string) Instance {
	addr, _ := startServer(b, "leat")
	if l := withTopic(b, dialLog(b, addr, nil), partitions(b)); client == "leat" {
		return leatInstance{log: l}
	}
	return kfakeInstance{addrs: []string{addr}}
}

// produceValues times n records, up to their last acknowledgement.
func produceValues(b *testing.B, in Instance, n int) {
	p, err := in.NewProducer(b.Context(), Throughput)
	must(b, err)
	values := NewValues(int(size1KiB.bytes))
	b.ResetTimer()
	for i := 0; i < n && err == nil; i++ {
		err = p.Send(b.Context(), nil, values.Next())
	}
	must(b, errors.Join(err, p.Flush(b.Context()), p.Close()))
}

func benchDialConsume(b *testing.B, in Instance) {
	produceValues(b, in, b.N)
	b.ResetTimer()
	c, err := in.NewConsumer(b.Context())
	for read, n := 0, 0; read < b.N && err == nil; read += n {
		n, err = c.Poll(b.Context(), func([]byte) {})
	}
	b.StopTimer()
	must(b, err)
	must(b, c.Close())
	reportRate(b, int64(b.N), int64(b.N)*size1KiB.bytes)
}

func rowKey(i int) []byte { return strconv.AppendInt([]byte("row"), int64(i%dialRows), 10) }

func fillRows(b *testing.B, l *leat.Log) *leat.Table {
	_, err := l.CreateTopic(b.Context(), "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
	must(b, err)
	rows, err := l.Table(b.Context(), "rows")
	must(b, err)
	p, err := l.NewProducer()
	must(b, err)
	for i := range dialRows {
		p.Produce(b.Context(), leat.Record{Topic: "rows", Key: rowKey(i), Value: make([]byte, 100)}, nil)
	}
	must(b, errors.Join(p.Flush(b.Context()), p.Close()))
	return rows
}

func benchGets(b *testing.B, callers int, get func(key []byte) (bool, error)) {
	rngs := callerRands(callers)
	runCallers(b, callers, func(caller int) error {
		ok, err := get(rowKey(rngs[caller].Int()))
		if err == nil && !ok {
			return errors.New("row is missing")
		}
		return err
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

func benchJetStreamGet(b *testing.B, callers int) {
	conn, js, err := remoteJetStream(b, jetStreamDefault).connect()
	must(b, err)
	defer conn.Close()
	bucket, err := js.CreateKeyValue(b.Context(), jetstream.KeyValueConfig{Bucket: Topic, Storage: jetstream.FileStorage})
	for i := 0; i < dialRows && err == nil; i++ {
		_, err = bucket.Put(b.Context(), string(rowKey(i)), make([]byte, 100))
	}
	must(b, err)
	benchGets(b, callers, func(key []byte) (bool, error) {
		_, err := bucket.Get(b.Context(), string(key))
		return true, err
	})
}

func rewrite(tx *leat.Tx, rows *leat.Table, key []byte) error {
	value, _, err := tx.Get(rows, key)
	if err != nil {
		return err
	}
	return tx.Put(rows, key, value)
}

// benchRowUpdates has 64 callers each read and write a row of their own.
func benchRowUpdates(b *testing.B, l *leat.Log) {
	rows := fillRows(b, l)
	runCallers(b, 64, func(caller int) error {
		return l.Update(b.Context(), func(tx *leat.Tx) error { return rewrite(tx, rows, rowKey(caller)) })
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
}

// slowConn adds a millisecond to each round trip.
type slowConn struct{ net.Conn }

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(time.Millisecond)
	return c.Conn.Write(p)
}

// benchDialProcess reads and writes a row for each record, over a slowConn. With a shift of 0, the row has the record's key.
func benchDialProcess(b *testing.B, shift int) {
	l := withTopic(b, dialServer(b, func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, addr)
		return slowConn{c}, err
	}), 1)
	rows := fillRows(b, l)
	p, err := l.NewProducer()
	must(b, err)
	for i := range b.N {
		p.Produce(b.Context(), leat.Record{Topic: Topic, Key: rowKey(i), Value: make([]byte, jobBytes)}, nil)
	}
	must(b, p.Close())
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	b.ResetTimer()
	err = l.Process(ctx, "billing", []string{Topic}, func(tx *leat.Tx, r leat.Record) error {
		if r.Offset == leat.Offset(b.N-1) {
			defer cancel() // Process commits the finished records before it returns
		}
		return rewrite(tx, rows, rowKey(int(r.Offset)+shift))
	})
	if !errors.Is(err, context.Canceled) {
		b.Fatal(err)
	}
	reportRate(b, int64(b.N), int64(b.N)*jobBytes)
}

// benchIdleClients reports the server's resident memory for each of 1,000 clients with a waiting consumer. Run it once.
func benchIdleClients(b *testing.B) {
	addr, pid := startServer(b, "leat")
	withTopic(b, dialLog(b, addr, nil), partitions(b))
	before, err := ResidentBytesOf(pid)
	must(b, err)
	ctx, cancel := context.WithCancel(b.Context())
	var polls sync.WaitGroup
	defer polls.Wait()
	defer cancel()
	clients := scaled(1000)
	for range clients {
		c, err := dialLog(b, addr, nil).NewConsumer(leat.Assign(Topic))
		must(b, err)
		polls.Go(func() {
			if _, err := c.Poll(ctx, 0); ctx.Err() == nil {
				b.Errorf("Poll returned early: %v", err)
			}
		})
	}
	cpu, err := CPUTime(pid)
	must(b, err)
	idle := scaled(6 * time.Second)
	time.Sleep(idle)
	after, err := ResidentBytesOf(pid)
	must(b, err)
	used, err := CPUTime(pid)
	must(b, err)
	b.ReportMetric(float64(after-before)/1024/float64(clients), "KiB/client")
	b.ReportMetric(100*float64(used-cpu)/float64(idle), "server-cpu-%")
}
