//go:build leat_nocluster

package nocluster

import (
	"archive/tar"
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leatprom"
	"github.com/leatlog/leat/leattest"
)

func TestPublicPackagesDoNotDependOnDragonboat(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "go", "list", "-tags", "leat_nocluster", "-deps", ".", "./console", "./leatprom", "./leattest", "./mirror")
	cmd.Dir, cmd.Stderr = "../../..", t.Output()
	out, err := cmd.Output()
	require.NoError(t, err)
	deps := strings.Fields(string(out))
	require.Contains(t, deps, "github.com/cockroachdb/pebble/v2")
	for _, dep := range deps {
		oldPebble := strings.HasPrefix(dep, "github.com/cockroachdb/pebble") && !strings.HasPrefix(dep, "github.com/cockroachdb/pebble/v2")
		if oldPebble || strings.HasPrefix(dep, "github.com/lni/") {
			t.Errorf("the tag does not leave out %s", dep)
		}
	}
}

func TestStandaloneLogServesClientsConsoleAndMetrics(t *testing.T) {
	l := leattest.New(t)
	_, err := l.CreateTopic(t.Context(), "orders", leat.TopicConfig{})
	require.NoError(t, err)

	addr, dial := leattest.ServeKafkaInMemory(t, l)
	client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.Dialer(dial), kgo.ConsumeTopics("orders"))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("one")}).FirstErr())
	fetches := client.PollFetches(t.Context())
	require.NoError(t, fetches.Err())
	require.Equal(t, "one", string(fetches.Records()[0].Value))

	ui, err := console.New(l)
	require.NoError(t, err)
	defer func() { require.NoError(t, ui.Close()) }()
	page := httptest.NewRecorder()
	ui.ServeHTTP(page, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/", nil))
	require.Equal(t, http.StatusOK, page.Code, page.Body)

	require.Equal(t, 1, testutil.CollectAndCount(leatprom.NewCollector(l), "leat_build_info"))
}

func TestClusterConfigIsRejected(t *testing.T) {
	cfg := leat.Config{Dir: filepath.Join(t.TempDir(), "log"), Cluster: &leat.ClusterConfig{
		NodeID: 1, RaftAddr: "127.0.0.1:7001", ClientAddr: "127.0.0.1:9092", Seeds: map[uint64]string{1: "127.0.0.1:7001"}}}
	_, openErr := leat.Open(t.Context(), cfg)
	_, recoverErr := leat.Recover(t.Context(), cfg, leat.RecoverConfig{Lost: []uint64{2}})
	for _, err := range []error{openErr, recoverErr, cfg.Validate()} {
		require.ErrorIs(t, err, leat.ErrInvalidConfig)
		require.ErrorContains(t, err, "leat_nocluster")
	}
	require.NoDirExists(t, cfg.Dir)
}

func TestNodeDirectoryIsRejected(t *testing.T) {
	cfg := leat.Config{Dir: filepath.Join(unpack(t, "../compattest/testdata/27ad065/cluster.tar.zst"), "1")}
	require.DirExists(t, cfg.Dir)
	_, err := leat.Open(t.Context(), cfg)
	require.ErrorAs(t, err, new(*leat.DirectoryError))
	require.ErrorContains(t, err, "belongs to a cluster node")

	_, err = leat.Recover(t.Context(), cfg, leat.RecoverConfig{Lost: []uint64{2, 3}})
	require.ErrorContains(t, err, "leat_nocluster")
}

// unpack extracts the files of an archive to a temporary directory.
func unpack(t *testing.T, archive string) string {
	t.Helper()
	f, err := os.Open(archive)
	require.NoError(t, err)
	defer f.Close()
	z, err := zstd.NewReader(f)
	require.NoError(t, err)
	defer z.Close()
	dir := t.TempDir()
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return dir
		}
		require.NoError(t, err)
		if h.Typeflag != tar.TypeReg {
			continue
		}
		data, err := io.ReadAll(r)
		require.NoError(t, err)
		name := filepath.Join(dir, h.Name)
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, data, 0o644))
	}
}

func TestQuickstartDoesNotLinkTheListener(t *testing.T) {
	program := filepath.Join(t.TempDir(), "quickstart")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-tags", "leat_nocluster", "-ldflags=-s", "-o", program, "../../../examples/quickstart").CombinedOutput()
	require.NoError(t, err, "%s", out)
	binary, err := os.ReadFile(program)
	require.NoError(t, err)
	for functions, want := range map[string]bool{"internal/store.(*Store).": true, "kafka.(*conn).": false, "kafka.(*Server).": false, "internal/kafkabackend.(*backend).": false,
		"internal/dial/client.(": false, "internal/dial/server.(": false, "internal/dial/session.(": false, "internal/dial/protocol.(": false} {
		require.Equal(t, want, bytes.Contains(binary, []byte("leat/"+functions)), functions)
	}
}
