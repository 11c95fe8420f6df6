package kafka

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// slowConn is the client end of a connection that reads perSecond bytes per second.
type slowConn struct {
	net.Conn
	perSecond int
}

func (d slowConn) Read(b []byte) (int, error) {
	n, err := d.Conn.Read(b[:min(len(b), 4<<10)])
	time.Sleep(time.Duration(n) * time.Second / time.Duration(d.perSecond))
	return n, err
}

// A slow reader is served, unless it holds the response's memory for too long while others wait.
func TestSlowReaders(t *testing.T) {
	const answerBytes = 16 << 20
	for _, tt := range []struct {
		name      string
		perSecond int
		within    time.Duration
		want      error
		waiting   int32
	}{
		{"a slow link", 100 << 10, 3 * time.Minute, nil, 1},
		{"32 kbit/s", 4000, 75 * time.Minute, nil, 0},
		{"overdue while memory is awaited", 9 << 10, 5 * time.Minute, os.ErrDeadlineExceeded, 1},
		{"too little progress", 1 << 10, 30 * time.Second, os.ErrDeadlineExceeded, 0},
	} {
		for _, secure := range []bool{false, true} {
			name := tt.name
			if secure {
				name += ", with TLS"
			}
			t.Run(name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					ours, theirs := net.Pipe()
					s := &Server{ctx: context.Background(), meter: new(Meter), limits: Limits{}.withDefaults()}
					client := net.Conn(slowConn{theirs, tt.perSecond})
					if secure {
						cert, _, _ := certtest.New(t).Sign(t)
						s.opts.TLS = &tls.Config{Certificates: []tls.Certificate{cert}}
						client = tls.Client(client, &tls.Config{InsecureSkipVerify: true})
					}
					c := newConn(s, ours, "slow")
					c.responses = budgetShare{newBudget(answerBytes), newBudget(answerBytes)}
					c.responses.all.waiting.Store(tt.waiting)
					read := make(chan int64)
					go func() {
						n, _ := io.Copy(io.Discard, client)
						read <- n
					}()
					require.NoError(t, c.handshake())
					begun := time.Now()
					err := c.writeBuffers(net.Buffers{make([]byte, 100), make([]byte, answerBytes-100)})
					took := time.Since(begun)
					c.close(ClosedSlow)
					got := <-read
					require.ErrorIs(t, err, tt.want, "after %v", took)
					require.LessOrEqual(t, took, tt.within)
					if tt.want == nil {
						require.EqualValues(t, answerBytes, got)
					}
				})
			})
		}
	}
}

// A connection holds memory for one request and one response, however many requests it sends. Only
// appends are pipelined; other requests wait for the earlier responses.
func TestOneRequestAtATime(t *testing.T) {
	rejected := produceRequest(12, &fakeTopic{name: "none"}, 0, nil)
	metadata := kmsg.NewPtrMetadataRequest()
	metadata.Version = 12
	for _, tt := range []struct {
		name   string
		req    kmsg.Request
		inLine int // including the preceding append
	}{{"Metadata", metadata, 1}, {"a Produce that appends nothing", rejected, 2}} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := &fakeNode{id: 1, addr: "127.0.0.1:1"}
				node.cluster = &fakeCluster{nodes: []*fakeNode{node}}
				s, err := NewServer(node, Options{})
				require.NoError(t, err)
				c := newConn(s, sink{}, "client")
				defer c.close(ClosedByClient)
				c.requests, c.responses = budgetShare{newBudget(1 << 20), s.requests}, budgetShare{newBudget(1 << 20), s.responses}
				stored := &response{build: func() net.Buffers { return net.Buffers{[]byte("stored")} }}
				stored.pending.Store(true)
				require.NoError(t, c.send(&request{api: findAPI(int16(kmsg.Produce))}, stored))

				f := frame{bytes: kafkatest.Frame(tt.req)[4:], held: 1000}
				require.True(t, c.requests.try(f.held))
				ended := make(chan error, 1)
				go func() { ended <- c.handle(f) }()
				synctest.Wait()
				require.Len(t, c.pipeline.responses, tt.inLine)
				require.GreaterOrEqual(t, s.requests.used(), f.held)
				require.Zero(t, s.responses.used())
				stored.pending.Store(false)
				c.flush()
				require.NoError(t, <-ended)
				require.Empty(t, c.pipeline.responses)
				require.Zero(t, s.requests.used())
			})
		})
	}
}

// A connection that waits in a Fetch uses one goroutine and no buffer. The measurement includes the
// client ends of the connections.
func TestIdleConnections(t *testing.T) {
	fc := newFakeCluster(t, Limits{})
	topic := fc.addTopic(t, "t", 4, 1)
	node := fc.nodes[0]
	usage := func() (bytes int64, goroutines int) {
		var m runtime.MemStats
		for range 3 { // each GC cycle halves stacks, and pools empty after two cycles
			runtime.GC()
		}
		runtime.ReadMemStats(&m)
		return int64(m.HeapInuse + m.StackInuse), runtime.NumGoroutine()
	}
	before, goroutines := usage()
	const n = 1000
	clients := make([]*testClient, n)
	for i := range clients {
		c := node.dial(t)
		clients[i] = c
		ask[*kmsg.FetchResponse](c, fetchRequest(12, topic, 0, 1, 2, 3))
		wait := fetchRequest(12, topic, 0, 1, 2, 3)
		wait.MaxWaitMillis = 60_000
		c.Send(wait)
	}
	r := topic.parts[3].replicas[1]
	require.Eventually(t, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return len(r.watchers) == n
	}, 20*time.Second, time.Millisecond)
	after, goroutinesAfter := usage()
	require.LessOrEqual(t, goroutinesAfter-goroutines, n+10)
	require.Less(t, (after-before)/n, int64(24<<10), "bytes for each connection")
	t.Logf("%d bytes for each connection", (after-before)/n)

	// Every waiting client receives a new record.
	node.dial(t).produce(topic, 2, 1)
	for _, c := range clients {
		req := fetchRequest(12, topic)
		require.NotNil(t, c.Receive(req))
	}
}
