package bench

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
)

// resumeMax is the target for the time from a link's return to a copied record.
const resumeMax = 30 * time.Second

// outages returns the lengths of the outages. The steps are shorter than the mirror's timeouts and backoffs, so that
// the link returns in every phase of them.
func outages() (all []time.Duration) {
	for d := time.Second; d < scaled(90*time.Second)+time.Second; d += 1700 * time.Millisecond {
		all = append(all, d)
	}
	if os.Getenv(envBig) == "1" {
		all = append(all, 24*time.Hour)
	}
	return append(all, scaled(10*time.Minute), scaled(time.Hour))
}

// TestMirrorOutage measures the longest time from a link's return to a copied record. It is a test because it runs
// on virtual time, and prints its results in the benchmark format.
func TestMirrorOutage(t *testing.T) {
	testenv.SoakOnly(t, "simulates hours of outages")
	for _, direction := range []string{"to", "from"} {
		for _, fault := range []string{"refused", "black-hole"} {
			for _, system := range []string{"leat", "leat-exactly-once"} {
				name := fmt.Sprintf("%s=hub/link=%s/system=%s", direction, fault, system)
				t.Run(name, func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						worst := longestResume(t, direction == "to", fault == "black-hole", system != "leat")
						fmt.Printf("BenchmarkMirrorOutage/%s\t1\t%.3g resume-s\n", name, worst.Seconds())
					})
				})
			}
		}
	}
}

func longestResume(t *testing.T, toHub, silent, exactlyOnce bool) (worst time.Duration) {
	quiet := leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.DiscardHandler) })
	from, to := leattest.New(t, quiet, leattest.WithoutLeakCheck()), leattest.New(t, quiet, leattest.WithoutLeakCheck())
	link := newUplink()
	hub, source, target := to, mirror.Local(from), link.endpoint()
	if !toHub {
		hub, source, target = from, link.endpoint(), mirror.Local(to)
	}
	ln, err := link.network.Node("hub").Listen(hubAddr)
	must(t, err)
	defer background(t, func(ctx context.Context) error {
		return hub.ServeKafka(ctx, ln, leat.WithKafkaInsecure(), leat.WithKafkaAdvertised(hubAddr))
	})()
	for _, log := range []*leat.Log{from, to} {
		_, err := log.CreateTopic(t.Context(), Topic, leat.TopicConfig{Partitions: 1})
		must(t, err)
	}
	m, err := mirror.New(source, target, mirror.Config{Name: "edge", Topics: map[string]string{Topic: ""},
		ExactlyOnce: exactlyOnce, Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer background(t, m.Run)()
	consumer, err := to.NewConsumer(leat.Assign(Topic))
	must(t, err)
	defer func() { must(t, consumer.Close()) }()

	for i, outage := range outages() {
		// The outage begins in a different phase of the copy of a record each time.
		writeNumbers(t, from, 3*i, 1)
		awaitNumber(t, consumer, 3*i)
		time.Sleep(time.Second)
		writeNumbers(t, from, 3*i+1, 1)
		time.Sleep(time.Duration(i%8) * 70 * time.Millisecond)
		restore := link.interrupt(silent)
		writeNumbers(t, from, 3*i+2, 1)
		time.Sleep(outage)
		restore()
		returned := time.Now()
		awaitNumber(t, consumer, 3*i+2)
		took := time.Since(returned)
		if took >= resumeMax {
			t.Errorf("after an outage of %v, the record arrived in %v", outage, took)
		}
		worst = max(worst, took)
	}
	return worst
}

// awaitNumber reads committed records up to the one with the number.
func awaitNumber(t *testing.T, c *leat.Consumer, number int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	for r, err := range c.Records(ctx) {
		if must(t, err); string(r.Value) == strconv.Itoa(number) {
			return
		}
	}
	t.Fatalf("record %d did not arrive", number)
}

// writeNumbers writes n records, numbered from first, in a batch each.
func writeNumbers(t *testing.T, log *leat.Log, first, n int) {
	t.Helper()
	p, err := log.NewProducer()
	must(t, err)
	defer func() { must(t, p.Close()) }()
	for i := range n {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: Topic, Value: []byte(strconv.Itoa(first + i))})
		must(t, err)
	}
}

// background calls run on a goroutine. The returned function ends its context and waits for it.
func background(t *testing.T, run func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	result := make(chan error, 1)
	go func() { result <- run(ctx) }()
	return func() {
		cancel()
		if err := <-result; err != nil && !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	}
}

const hubAddr = "hub:9092"

// uplink is a simulated link to a hub, with a round trip of 100 ms.
type uplink struct {
	network *faultnet.Network
	address atomic.Int64 // of the edge
}

func newUplink() *uplink {
	u := &uplink{network: faultnet.New(1)}
	u.network.SlowAll(faultnet.Conditions{Latency: 50 * time.Millisecond})
	return u
}

func (u *uplink) edge() *faultnet.Node { return u.network.Node(fmt.Sprint("edge-", u.address.Load())) }

func (u *uplink) endpoint() mirror.Endpoint {
	return mirror.Remote(kgo.SeedBrokers(hubAddr), kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
		return u.edge().Dial(ctx, addr)
	}))
}

// interrupt resets and refuses connections or, if silent is set, drops all packets. The edge then returns with
// another address, so its earlier connections and connection attempts stay dead.
func (u *uplink) interrupt(silent bool) (restore func()) {
	if edge := u.edge().Name(); silent {
		u.network.Cut(edge, "hub")
	} else {
		u.network.Reject(edge, "hub")
		u.network.Reset(edge, "hub")
	}
	return func() { u.address.Add(1) }
}
