package compattest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// TestOpenReleaseDirectories opens the data directories written by each release. Each must hold the
// recorded contents, accept new writes, and retain both after reopening.
func TestOpenReleaseDirectories(t *testing.T) {
	testenv.Sequential(t)
	archives, err := filepath.Glob("testdata/*/*.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no archives in testdata: %v", err)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(archive, ".tar.zst")
		t.Run(filepath.ToSlash(strings.TrimPrefix(name, "testdata"+string(filepath.Separator))), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// Not parallel: two concurrent clusters starve each other under the race detector.
				a, want := readContents(t, name+".jsonl.zst")
				dir := unpack(t, archive)
				if reader := a; len(a.Nodes) == 0 {
					reader.readOnly = true
					unchanged := fixture.WatchFiles(t, dir)
					logs := openAll(t, dir, reader)
					compare(t, want, contentsOf(t, logs[0]))
					closeAll(t, logs)
					unchanged()
				}
				logs := openAll(t, dir, a)
				for _, l := range logs {
					compare(t, want, contentsOf(t, l))
				}
				writeMore(t, logs[0])
				now := contentsOf(t, logs[0])
				closeAll(t, logs)
				logs = openAll(t, dir, a)
				for _, l := range logs {
					compare(t, now, contentsOf(t, l))
				}
				if filepath.Base(name) == "queues" {
					checkQueue(t, logs[0])
				}
			})
		})
	}
}

// TestOpenReleaseDirectoriesAsFirstNode opens standalone directories and backups as the first node
// of a cluster.
func TestOpenReleaseDirectoriesAsFirstNode(t *testing.T) {
	testenv.Sequential(t)
	archives, err := filepath.Glob("testdata/*/*.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no archives in testdata: %v", err)
	}
	for _, archive := range archives {
		name := strings.TrimSuffix(filepath.Base(archive), ".tar.zst")
		if name != "standalone" && name != "backup" {
			continue
		}
		t.Run(filepath.Base(filepath.Dir(archive))+"/"+name, func(t *testing.T) {
			testenv.GateRuns(t, "854814c/standalone", "27ad065/backup", "cf791dd/standalone")
			synctest.Test(t, func(t *testing.T) {
				a, want := readContents(t, strings.TrimSuffix(archive, ".tar.zst")+".jsonl.zst")
				a.Nodes = map[uint64]string{1: host + ":7001"}
				dir := t.TempDir()
				if err := os.Rename(unpack(t, archive), filepath.Join(dir, "1")); err != nil {
					t.Fatal(err)
				}
				logs := openAll(t, dir, a)
				compare(t, want, contentsOf(t, logs[0]))
				writeMore(t, logs[0])
				now := contentsOf(t, logs[0])
				closeAll(t, logs)
				compare(t, now, contentsOf(t, openAll(t, dir, a)[0]))
			})
		})
	}
}

// writeMore adds a record to every partition, and a row to every table.
func writeMore(t testing.TB, l *leat.Log) {
	t.Helper()
	p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	if err != nil {
		t.Fatal(err)
	}
	topics, err := l.Topics(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, info := range topics {
		if info.Config.Table { // the key decides the partition
			put := func(tx *leat.Tx) error {
				return tx.Produce(leat.Record{Topic: info.Name, Key: []byte("more"), Value: []byte("1")})
			}
			if err := l.Update(t.Context(), put); err != nil {
				t.Errorf("%s: %v", info.Name, err)
			}
			continue
		}
		for number := range int32(info.Config.Partitions) {
			if info.Internal {
				continue
			}
			r := leat.Record{Topic: info.Name, Partition: number, Key: []byte("more"), Value: []byte(time.Duration(number).String())}
			if _, err := p.ProduceSync(t.Context(), r); err != nil {
				t.Errorf("%s-%d: %v", info.Name, number, err)
			}
		}
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}
