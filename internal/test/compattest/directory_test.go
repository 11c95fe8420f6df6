package compattest

import (
	"archive/tar"
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// dirInfo is the first line of a contents file. It has the settings needed to open the directory.
type dirInfo struct {
	// Written is when the directory was last written. Retention and expiry are relative to it.
	Written time.Time `json:"written"`
	// Nodes maps node IDs to Raft addresses. Each node's directory is named after its ID. Nodes is
	// empty for a standalone Log.
	Nodes map[uint64]string `json:"nodes,omitempty"`
	// SuperUser is the administrator of a directory whose clients had to authenticate.
	SuperUser string `json:"super_user,omitempty"`

	network       *faultnet.Network   // connects the nodes; nil creates a new network
	remote        *leat.RemoteConfig  // or nil
	keys          map[uint64][][]byte // of the encrypted directories, by node ID or 0
	readOnly      bool
	guarded       bool // the Log checks its clock, as it does the system's
	defaults      leat.TopicConfig
	valueLogBytes int // is seam.Machine.ApartBytes for a standalone Log
}

// kafkaOptions returns the options of a listener that serves the directory.
func (a dirInfo) kafkaOptions() []leat.KafkaOption {
	if a.SuperUser == "" {
		return nil
	}
	return []leat.KafkaOption{leat.WithKafkaAccess(leat.KafkaAccess{SuperUsers: []string{a.SuperUser}})}
}

func clientAddr(node uint64) string { return fmt.Sprintf("%s:%d", host, 9000+node) }

// host is the address of all nodes on the in-memory network.
const host = "127.0.0.1"

// guardedClock adds a monotonic time to a clock. In a synctest bubble it has none, and a Log would trust it blindly.
type guardedClock struct {
	leat.Clock
	began time.Time
}

func (c guardedClock) Elapsed() time.Duration { return time.Since(c.began) }

// openAll opens a directory as a standalone Log, or as all nodes of its cluster.
func openAll(t testing.TB, dir string, a dirInfo) []*leat.Log {
	t.Helper()
	if len(a.Nodes) > 0 {
		testenv.NeedsCluster(t)
	}
	clock := new(fakeclock.Shifted)
	clock.Shift(time.Until(a.Written))
	cfg := seam.With(leat.Config{
		Dir:           dir,
		ReadOnly:      a.readOnly,
		Clock:         clock,
		Remote:        a.remote,
		TopicDefaults: a.defaults,
		// Background cleanup must not change the stored data.
		RetentionCheckInterval: -1,
		CompactionInterval:     -1,
	}, seam.Machine{ApartBytes: a.valueLogBytes})
	if a.guarded {
		cfg.Clock = guardedClock{clock, time.Now()}
	}
	network := cmp.Or(a.network, faultnet.New(1)).Node(host)
	ids := slices.Sorted(maps.Keys(a.Nodes))
	if len(ids) == 0 {
		ids = []uint64{0}
	}
	logs := make([]*leat.Log, len(ids))
	errs := make([]error, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		cfg := cfg
		if keys := a.keys[id]; keys != nil {
			cfg.Encryption = leat.Keys(keys...)
		}
		if id > 0 {
			cfg.Dir = filepath.Join(dir, strconv.FormatUint(id, 10))
			*seam.Of(&cfg) = seam.Machine{Network: network.Process()}
			cfg.Cluster = &replication.Config{
				NodeID:            id,
				RaftAddr:          a.Nodes[id],
				ClientAddr:        clientAddr(id),
				Kafka:             a.kafkaOptions(),
				Seeds:             a.Nodes,
				HeartbeatInterval: 200 * time.Millisecond,
				SessionTimeout:    5 * time.Second,
				Insecure:          true, // the network is private to the test
			}
		}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			logs[i], errs[i] = leat.Open(ctx, cfg)
		})
	}
	all.Wait()
	t.Cleanup(func() { closeAll(t, logs) })
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	return logs
}

// closeAll closes all nodes concurrently, because each one waits for the others to take over its
// leadership.
func closeAll(t testing.TB, logs []*leat.Log) {
	t.Helper()
	var all sync.WaitGroup
	for _, l := range logs {
		if l != nil {
			all.Go(func() {
				if err := l.Close(); err != nil {
					t.Error(err)
				}
			})
		}
	}
	all.Wait()
}

// unpack extracts an archive into a temporary directory.
func unpack(t testing.TB, archive string) string {
	t.Helper()
	dir := t.TempDir()
	r := tar.NewReader(decompress(t, archive))
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err == nil && h.Typeflag == tar.TypeReg {
			err = unpackFile(filepath.Join(dir, filepath.FromSlash(h.Name)), r)
		}
		if err != nil {
			t.Fatalf("%s: %v", archive, err)
		}
	}
}

func unpackFile(name string, r io.Reader) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.Create(name)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	return errors.Join(err, f.Close())
}

// pack is the inverse of unpack. It omits empty directories, which are not needed.
func pack(t testing.TB, archive, dir string) {
	t.Helper()
	compress(t, archive, func(out io.Writer) error {
		w := tar.NewWriter(out)
		err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			name, err := filepath.Rel(dir, path)
			if err != nil {
				return err
			}
			b, err := os.ReadFile(path)
			if err == nil {
				err = w.WriteHeader(&tar.Header{Name: filepath.ToSlash(name), Mode: 0o644, Size: int64(len(b))})
			}
			if err == nil {
				_, err = w.Write(b)
			}
			return err
		})
		return errors.Join(err, w.Close())
	})
}

func decompress(t testing.TB, name string) io.Reader {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	r, err := zstd.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		r.Close()
		_ = f.Close() // read-only
	})
	return r
}

func compress(t testing.TB, name string, write func(io.Writer) error) {
	t.Helper()
	f, err := os.Create(name)
	if err != nil {
		t.Fatal(err)
	}
	w, err := zstd.NewWriter(f, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithWindowSize(8<<20))
	if err == nil {
		err = errors.Join(write(w), w.Close())
	}
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

// readContents reads the contents file that a release recorded for a directory.
func readContents(t testing.TB, name string) (dirInfo, contents) {
	t.Helper()
	var a dirInfo
	var lines contents
	s := bufio.NewScanner(decompress(t, name))
	s.Buffer(nil, 1<<20)
	for s.Scan() {
		// These archives never chose 7 days. That was the default up to 0.6.0, and is now Forever.
		lines = append(lines, strings.Replace(s.Text(), `"retention_ns":604800000000000,`, `"retention_ns":-1,`, 1))
	}
	err := s.Err()
	if err == nil && len(lines) == 0 {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		err = json.Unmarshal([]byte(lines[0]), &a)
	}
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return a, lines[1:]
}

func writeContents(t testing.TB, name string, a dirInfo, c contents) {
	t.Helper()
	compress(t, name, func(w io.Writer) error {
		first, err := json.Marshal(a)
		for _, line := range append(contents{string(first)}, c...) {
			if err == nil {
				_, err = fmt.Fprintln(w, line)
			}
		}
		return err
	})
}
