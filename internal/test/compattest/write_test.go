package compattest

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

var release = flag.String("leat.release", "", "release name under which TestWriteDirectories and TestWriteBuckets write their files")

// TestWriteDirectories writes this build's data directories and their contents to testdata if
// -leat.release is set; see the package documentation.
func TestWriteDirectories(t *testing.T) {
	if *release == "" {
		t.Skip("-leat.release is not set")
	}
	to := filepath.Join("testdata", *release)
	if err := os.Mkdir(to, 0o755); err != nil {
		t.Fatalf("the directories of a release are written once: %v", err)
	}
	for name, d := range map[string]struct {
		nodes map[uint64]string
		fill  func(testing.TB, *leat.Log)
	}{
		"standalone": {nil, fill},
		"cluster":    {map[uint64]string{1: host + ":21911", 2: host + ":21912", 3: host + ":21913"}, fill},
		"queues":     {nil, fillQueue},
	} {
		a := dirInfo{Written: time.Now().UTC().Truncate(time.Second), Nodes: d.nodes}
		left, want := writeDirectory(t, a, d.fill)
		pack(t, filepath.Join(to, name+".tar.zst"), left)
		writeContents(t, filepath.Join(to, name+".jsonl.zst"), a, want)
		for _, l := range openAll(t, left, a) {
			compare(t, want, contentsOf(t, l))
		}
	}
}

// TestWriteBuckets writes this build's buckets to testdata if -leat.release is set.
func TestWriteBuckets(t *testing.T) {
	if *release == "" {
		t.Skip("-leat.release is not set")
	}
	to := filepath.Join("testdata", *release, "buckets")
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.Mkdir(to, 0o755)); err != nil {
		t.Fatalf("the buckets of a release are written once: %v", err)
	}
	for name := range bucketKeys {
		writeBucket(t, filepath.Join(to, name))
		checkBucket(t, filepath.Join(to, name))
	}
}

// writeDirectory fills a new directory, and returns its contents and the files that kill -9 would leave.
func writeDirectory(t *testing.T, a dirInfo, fill func(testing.TB, *leat.Log)) (left string, want contents) {
	dir := t.TempDir()
	logs := openAll(t, dir, a)
	fill(t, logs[0])
	left, want = t.TempDir(), contentsOf(t, logs[0])
	if err := os.CopyFS(left, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	closeAll(t, logs)
	return left, want
}

// fill writes sample data of every kind, except for queues.
func fill(t testing.TB, l *leat.Log) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	topics := map[string]leat.TopicConfig{
		"plain":     {Partitions: 3, Retention: leat.Forever},
		"stamped":   {TimestampType: leat.LogAppendTime, RetentionBytes: 1 << 30, MinInSyncReplicas: 1},
		"large":     {Partitions: 2, MaxMessageBytes: 4 << 20},
		"compacted": {Partitions: 2, CleanupPolicy: leat.Compact, DeleteRetention: leat.AtOnce, MinCleanableDirtyRatio: -1},
		"gone":      {},
	}
	codecs := []leat.Compression{leat.Gzip, leat.Snappy, leat.LZ4, leat.Zstd}
	for _, c := range codecs {
		topics[c.String()] = leat.TopicConfig{Compression: c}
	}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		_, err := l.CreateTopic(t.Context(), name, topics[name])
		must(err)
		p, err := l.NewProducer()
		must(err)
		n, bytesMin := 200, 20
		if name == "large" {
			n, bytesMin = 10, 100_000
		}
		var rs []leat.Record
		for i := range n {
			r := leat.Record{Topic: name, Key: fmt.Appendf(nil, "k%d", i%17), Value: fmt.Appendf(nil, "%s %d", bytes.Repeat([]byte{'a' + byte(i%26)}, bytesMin), i),
				Headers: []leat.Header{{Key: "n", Value: fmt.Append(nil, i)}, {Key: "none"}}}
			switch {
			case i%29 == 28:
				r.Value = nil
			case i%31 == 30 && name != "compacted":
				r.Key = nil
			}
			if rs = append(rs, r); len(rs) > i%5 || i == n-1 {
				_, err := p.ProduceSync(t.Context(), rs...)
				must(err)
				rs = nil
			}
		}
		must(p.Close())
	}
	must(l.DeleteTopic(t.Context(), "gone"))
	compacted, err := l.Topic(t.Context(), "compacted")
	must(err)
	_, err = compacted.Compact(t.Context())
	must(err)
	plain, err := l.Topic(t.Context(), "plain")
	must(err)
	first, err := plain.Partition(0)
	must(err)
	must(first.DeleteRecords(t.Context(), 7))
	for _, group := range []string{"billing", "отчёт"} {
		must(l.SetGroupOffsets(t.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{
			{Topic: "plain", Partition: 1}: {Offset: 11, Metadata: "of " + group},
			{Topic: "large"}:               {Offset: 2},
		}))
	}
}
