package bench

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
)

// consoleWindow is how long BenchmarkConsoleOpen keeps each page open.
const consoleWindow = 30 * time.Second

// consolePartitions is the partition count of the largest topic.
const consolePartitions = 10_000

// buildLeat builds the leat command and returns its path.
func buildLeat(b *testing.B) string {
	b.Helper()
	program := filepath.Join(b.TempDir(), "leat")
	if out, err := exec.Command("go", "build", "-C", "..", "-o", program, "./cmd/leat").CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	return program
}

// consoleDir returns a data directory with 1,000 single-record topics and the topic "many", which
// has 200,000 records in total and a committed group offset for each partition.
func consoleDir(b *testing.B, partitions int) string {
	b.Helper()
	dir := dataDir(b)
	log, err := leat.Open(b.Context(), leat.Config{Dir: dir})
	must(b, err)
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	must(b, err)
	fill := func(topic string, partitions, records int) {
		_, err := log.CreateTopic(b.Context(), topic, leat.TopicConfig{Partitions: partitions})
		must(b, err)
		for i := range records {
			p.Produce(b.Context(), leat.Record{Topic: topic, Partition: int32(i % partitions), Value: fmt.Appendf(nil, `{"order":%d,"item":"lamp-%02d"}`, i, i%97)}, nil)
		}
	}
	for i := range 1000 {
		fill(fmt.Sprintf("topic-%03d", i), 1, 1)
	}
	fill("many", partitions, 200_000)
	must(b, p.Close())
	committed := make(map[leat.TopicPartition]leat.OffsetAndMetadata, partitions)
	for i := range int32(partitions) {
		committed[leat.TopicPartition{Topic: "many", Partition: i}] = leat.OffsetAndMetadata{}
	}
	must(b, log.SetGroupOffsets(b.Context(), "readers", committed))
	must(b, log.Close())
	return dir
}

// BenchmarkConsoleResponse reports how long `leat serve` takes to return a page or the first results
// of a search. It measures the first request after startup, and later requests once the console's
// cache has expired.
func BenchmarkConsoleResponse(b *testing.B) {
	const search = "find?topic=many&where=value&text=lamp-42"
	program := buildLeat(b)
	for _, partitions := range []int{6, consolePartitions} {
		dir := consoleDir(b, partitions)
		for _, page := range []struct{ name, at, until string }{
			{"overview", "", "</html>"},
			{"topics", "topics", "</html>"},
			{"records", "records?topic=many", "</html>"},
			{"search", search, `"rows"`},
			{"search-from-time", search + "&from=time&time=2020-01-01", `"rows"`},
		} {
			b.Run(fmt.Sprintf("partitions=%d/page=%s", partitions, page.name), func(b *testing.B) {
				s := serve(b, program, dir, true)
				defer s.stop()
				first, later := timeUntil(b, s.Console+page.at, page.until), NewLatencies()
				for b.Loop() {
					time.Sleep(1100 * time.Millisecond) // the console caches for one second
					s.tick(b)
					later.Record(timeUntil(b, s.Console+page.at, page.until))
				}
				b.ReportMetric(float64(first)/1e6, "first-ms")
				b.ReportMetric(float64(later.Quantile(50))/1e6, "later-ms")
			})
		}
	}
}

// timeUntil returns the time from sending a request to receiving a response line that contains
// text.
func timeUntil(b *testing.B, url, text string) time.Duration {
	b.Helper()
	begin := time.Now()
	resp, err := http.Get(url)
	must(b, err)
	defer resp.Body.Close()
	for lines := bufio.NewReader(resp.Body); ; {
		line, err := lines.ReadString('\n')
		if resp.StatusCode == http.StatusOK && strings.Contains(line, text) {
			return time.Since(begin)
		}
		if err != nil {
			b.Fatalf("%s: %s, without %s: %v", url, resp.Status, text, err)
		}
	}
}

// BenchmarkConsoleOpen runs `leat serve` while producing one record per second. It reports the
// extra anonymous memory and CPU (as a percentage of one core) used with a console page open,
// compared with no console.
func BenchmarkConsoleOpen(b *testing.B) {
	program, dir := buildLeat(b), consoleDir(b, consolePartitions)
	var plain processCost
	for range 2 { // the first run absorbs background work left from topic creation
		plain = consoleCost(b, program, dir, "-")
	}
	for _, page := range []struct{ name, at string }{{"overview", ""}, {"topics", "topics"}, {"topic", "topic?name=many"}} {
		b.Run(fmt.Sprintf("partitions=%d/page=%s", consolePartitions, page.name), func(b *testing.B) {
			var cost processCost
			for b.Loop() {
				cost = consoleCost(b, program, dir, page.at)
			}
			b.ReportMetric(float64(cost.bytes-plain.bytes)/(1<<20), "more-MiB")
			b.ReportMetric(100*(cost.cpu-plain.cpu).Seconds()/consoleWindow.Seconds(), "core-%")
		})
	}
}

type processCost struct {
	bytes int64         // peak anonymous resident memory
	cpu   time.Duration // CPU time
}

// serveProcess is a running `leat serve` process.
type serveProcess struct {
	Listen, Console string
	pid             int
	client          *kgo.Client
	stop            func()
}

// tick produces one record.
func (s *serveProcess) tick(b *testing.B) {
	b.Helper()
	must(b, s.client.ProduceSync(b.Context(), &kgo.Record{Topic: "topic-000", Value: []byte("tick")}).FirstErr())
}

func serve(b *testing.B, program, dir string, console bool) *serveProcess {
	b.Helper()
	args := []string{"serve", "--json", "--dir", dir, "--listen", "127.0.0.1:0"}
	if console {
		args = append(args, "--console", "127.0.0.1:0")
	}
	ctx, cancel := context.WithCancel(b.Context())
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	must(b, err)
	must(b, cmd.Start())
	s := &serveProcess{pid: cmd.Process.Pid}
	s.stop = sync.OnceFunc(func() {
		if s.client != nil {
			s.client.Close()
		}
		cancel()
		if err := cmd.Wait(); err != nil && !errors.Is(err, context.Canceled) {
			b.Errorf("%v: %s", err, stderr.Bytes())
		}
	})
	b.Cleanup(s.stop)
	must(b, json.NewDecoder(out).Decode(s))
	s.client, err = kgo.NewClient(kgo.SeedBrokers(s.Listen))
	must(b, err)
	return s
}

// consoleCost serves a directory and refreshes page as the page's script would. The page "-"
// disables the console.
func consoleCost(b *testing.B, program, dir, page string) (cost processCost) {
	b.Helper()
	s := serve(b, program, dir, page != "-")
	defer s.stop()
	refresh := func() time.Duration { return time.Hour }
	if page != "-" {
		refresh = func() time.Duration { return fetchPage(b, s.Console+page) }
	}
	every := refresh()
	seen := time.Now()
	before, err := CPUTime(s.pid)
	must(b, err)
	for begin := time.Now(); time.Since(begin) < consoleWindow; time.Sleep(time.Second) {
		s.tick(b)
		if time.Since(seen) >= every {
			every, seen = refresh(), time.Now()
		}
		kib, err := procField(fmt.Sprintf("/proc/%d/status", s.pid), "RssAnon")
		must(b, err)
		cost.bytes = max(cost.bytes, kib<<10)
	}
	after, err := CPUTime(s.pid)
	must(b, err)
	cost.cpu = after - before
	return cost
}

var refreshInterval = regexp.MustCompile(`data-every="(\d+)"`)

// fetchPage fetches a page as its refresh script does and returns the refresh interval.
func fetchPage(b *testing.B, url string) time.Duration {
	b.Helper()
	req, err := http.NewRequestWithContext(b.Context(), http.MethodGet, url, nil)
	must(b, err)
	req.Header.Set("Leat-Refresh", "1")
	resp, err := http.DefaultClient.Do(req)
	must(b, err)
	text, err := io.ReadAll(resp.Body)
	must(b, errors.Join(err, resp.Body.Close()))
	every := refreshInterval.FindSubmatch(text)
	if resp.StatusCode != http.StatusOK || every == nil {
		b.Fatalf("%s: %s: %s", url, resp.Status, text)
	}
	seconds, err := strconv.Atoi(string(every[1]))
	must(b, err)
	return time.Duration(seconds) * time.Second
}
