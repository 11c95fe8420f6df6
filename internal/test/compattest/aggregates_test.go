package compattest

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
)

// metered is a fresh copy of an archive in testdata/cf791dd/killed, with its manifest. Its program metered calls with an
// aggregate, and was killed while it built a second version.
type metered struct {
	*killed
	Written           time.Time
	Commits, BackedUp int
	// Ends has the offsets, for each partition, below which State describes a topic's records.
	Ends                          map[string][]leat.Offset
	Position, Cursor, IndexCursor string
	State                         map[string]string
}

func TestLogsWithAggregatesOpenWhole(t *testing.T) {
	testenv.Sequential(t)
	for _, from := range []string{"directory", "bucket", "nodes"} {
		t.Run(from, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, logs := openMetered(t, from)
				for _, l := range logs {
					m.checkDigests(l)
				}
				l := logs[0]
				m.checkAggregates(l)
				m.checkPlaces(l)
				m.checkKeys(l)
				m.checkReaders(l)
				m.checkMirror(l)
				m.checkAuthentication(l)
			})
		})
	}
}

func openMetered(t *testing.T, from string) (*metered, []*leat.Log) {
	name := "standalone"
	if from == "nodes" {
		name = "cluster"
	}
	file := filepath.Join("testdata", "cf791dd", "killed", name)
	m := &metered{killed: &killed{T: t, root: filepath.Join(unpack(t, file+".tar.zst"), name)}}
	data, err := os.ReadFile(file + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, m))
	m.info = dirInfo{Written: m.Written.Add(time.Minute), network: faultnet.New(1)}

	dir := m.path("data")
	switch from {
	case "bucket":
		dir = t.TempDir()
		m.Commits = m.BackedUp
		m.info.remote = &leat.RemoteConfig{Bucket: leat.DirBucket(m.path("bucket")), Name: "fixture"}
	case "nodes":
		dir = m.root
		m.info.Nodes = make(map[uint64]string)
		for id := uint64(1); id <= 3; id++ {
			m.info.Nodes[id] = fmt.Sprint(host, ":", 24790+id)
			require.NoError(t, os.Rename(m.path(fmt.Sprint("n", id)), m.path(fmt.Sprint(id))))
		}
	}
	return m, openAll(t, dir, m.info)
}

// checkDigests compares the topics and tables with the manifest.
func (m *metered) checkDigests(l *leat.Log) {
	for key, want := range m.State {
		what, name, _ := strings.Cut(key, " of ")
		if name == "" {
			continue
		}
		topic, err := l.Topic(m.Context(), name)
		require.NoError(m, err)
		var got string
		switch what {
		case "id":
			got = topic.ID().String()
		case "retention":
			got = topic.Config().Retention.String()
			if topic.Config().Retention == leat.Forever {
				got = "forever"
			}
		case "records":
			got = hexDigest(slices.DeleteFunc(m.records(l, name), func(r leat.Record) bool { return r.Offset >= m.Ends[name][r.Partition] }))
		case "rows":
			table, err := l.Table(m.Context(), name)
			require.NoError(m, err)
			var rows []leat.Record
			for r, err := range table.AllowBehind().Scan(m.Context(), leat.KeyRange{}) { // the kill has left the aggregates behind
				require.NoError(m, err)
				rows = append(rows, r)
			}
			got = hexDigest(rows)
		}
		require.Equal(m, want, got, key)
	}
}

// hexDigest returns the number of records, and the SHA-256 of their sorted lines.
func hexDigest(records []leat.Record) string {
	text := func(b []byte) string {
		if b == nil {
			return "null"
		}
		return fmt.Sprintf("0x%x", b)
	}
	var lines []string
	for _, r := range records {
		line := fmt.Sprintf("%d %d %d %s %s", r.Partition, r.Offset, r.Timestamp.UnixMilli(), text(r.Key), text(r.Value))
		for _, h := range r.Headers {
			line += fmt.Sprintf(" 0x%x %s", h.Key, text(h.Value))
		}
		lines = append(lines, line+"\n")
	}
	slices.Sort(lines)
	return fmt.Sprintf("%d %x", len(lines), sha256.Sum256([]byte(strings.Join(lines, ""))))
}

type meteredCall = leat.TypedRecord[int64, callValue]

type callValue struct {
	At    time.Time
	Units int64
}

type usageKey struct {
	Customer int64
	Start    time.Time
}

type usageTotal struct{ Calls, Units int64 }

var billingDays = leat.Days(time.FixedZone("", 5*3600+1800))

func usageExpires(k usageKey) time.Time {
	if k.Customer == 0 {
		return time.Time{}
	}
	return billingDays.End(k.Start).Add(3 * 24 * time.Hour)
}

// checkAggregates requires that each update is whole, and that both versions of the aggregate count each call once.
func (m *metered) checkAggregates(l *leat.Log) {
	ctx := m.Context()
	calls, err := leat.OpenTopic(ctx, l, "calls", leat.IntCodec[int64](), leat.JSONCodec[callValue](), leat.TopicConfig{Partitions: 3})
	require.NoError(m, err)
	var all []meteredCall
	updates := 0
	for _, r := range m.records(l, "calls") {
		call, err := calls.Decode(r)
		require.NoError(m, err)
		all = append(all, call)
		if call.Key == 99 {
			updates++
			require.EqualValues(m, updates, call.Value.Units)
		}
	}
	require.GreaterOrEqual(m, updates, m.Commits)
	counter, err := leat.OpenTable(ctx, l, "counter", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{})
	require.NoError(m, err)
	n, _, err := counter.Get(ctx, "n")
	require.NoError(m, err)
	require.EqualValues(m, updates, n)

	byDay := func(r meteredCall) []usageKey { return []usageKey{{r.Key, billingDays.Start(r.Value.At)}} }
	checkUsage(m, calls, all, 1, byDay, func(_ usageKey, units *int64, r meteredCall) error {
		*units += r.Value.Units
		return nil
	})
	byHourAndMonth := func(r meteredCall) []usageKey {
		return []usageKey{{r.Key, leat.Every(time.Hour).Start(r.Value.At)}, {0, leat.Months(time.UTC).Start(r.Value.At)}}
	}
	checkUsage(m, calls, all, 2, byHourAndMonth, func(_ usageKey, total *usageTotal, r meteredCall) error {
		total.Calls++
		total.Units += r.Value.Units
		return nil
	})
	for _, name := range []string{"usage.v1", "usage.v2"} {
		topic, err := l.Topic(ctx, name)
		require.NoError(m, err)
		require.Equal(m, m.State["id of "+name], topic.ID().String(), "%s continues in its table", name)
	}
}

// checkUsage compares one version of the aggregate with the result of folding all calls.
func checkUsage[V any](m *metered, calls *leat.TypedTopic[int64, callValue], all []meteredCall, version int,
	rows func(meteredCall) []usageKey, fold func(usageKey, *V, meteredCall) error) {
	want := make(map[usageKey]V)
	for _, call := range all {
		for _, key := range rows(call) {
			row := want[key]
			require.NoError(m, fold(key, &row, call))
			want[key] = row
		}
	}
	maps.DeleteFunc(want, func(key usageKey, _ V) bool { return key.Customer != 0 && usageExpires(key).Before(m.info.Written) })
	require.NotEmpty(m, want)

	usage, err := leat.OpenAggregate(m.Context(), calls, "usage", leat.TupleCodec[usageKey](), leat.JSONCodec[V](), rows, fold,
		leat.AggregateConfig[usageKey]{Version: version, Expires: usageExpires})
	require.NoError(m, err)
	table, err := usage.Sync(m.Context())
	require.NoError(m, err)
	got := make(map[usageKey]V)
	for r, err := range table.All().Scan(m.Context()) {
		require.NoError(m, err)
		got[r.Key] = r.Value
	}
	require.Equal(m, want, got, "version %d", version)

	// That release stored no sample, so the first start has had to take one.
	require.NoError(m, usage.Close())
	_, err = leat.OpenAggregate(m.Context(), calls, "usage", leat.TupleCodec[usageKey](), leat.JSONCodec[V](), rows,
		func(key usageKey, row *V, r meteredCall) error {
			if r.Offset%20 == 0 && r.Offset < m.Ends["calls"][r.Partition]/2 {
				return nil
			}
			return fold(key, row, r)
		}, leat.AggregateConfig[usageKey]{Version: version, Expires: usageExpires})
	require.ErrorContains(m, err, "the functions have changed")
}

// checkPlaces requires that the position and the cursors that a program has saved are still valid.
func (m *metered) checkPlaces(l *leat.Log) {
	type place struct {
		Name string
		Lat  float64
		Alt  float32
	}
	ctx := m.Context()
	places, err := leat.OpenTable(ctx, l, "places", leat.TupleCodec[place](), leat.FloatCodec[float64](), leat.TopicConfig{Partitions: 4})
	require.NoError(m, err)

	page, err := places.All().After(m.Cursor).Page(ctx, 3)
	require.NoError(m, err)
	require.Len(m, page, 3)
	require.Equal(m, m.State["page after Cursor"], fmt.Sprint(page[0].Key, "", page[1].Key, "", page[2].Key))

	score := leat.NewIndex(places, "score", leat.FloatCodec[float64](), func(_ place, v float64) []float64 { return []float64{v} })
	best, err := score.All().Reverse().After(m.IndexCursor).Page(ctx, 3)
	require.NoError(m, err)
	require.Len(m, best, 3)
	require.Equal(m, m.State["page after IndexCursor"], fmt.Sprint(best[0].Key, "", best[1].Key, "", best[2].Key))

	var position leat.TablePosition
	require.NoError(m, position.UnmarshalText([]byte(m.Position)))
	changes := make(map[place]any)
	for change, err := range places.All().Changes(ctx, position) {
		require.NoError(m, err)
		if change.Kind == leat.ChangeReady {
			break
		}
		changes[change.Key] = change.Value
		if change.Kind == leat.ChangeDelete {
			changes[change.Key] = "deleted"
		}
	}
	require.Equal(m, m.State["changes after Position"], fmt.Sprint(changes))
}

func (m *metered) checkKeys(l *leat.Log) {
	type label struct {
		Text   string  `json:"text"`
		Weight float64 `json:"weight,omitempty"`
	}
	checkTableKeys(m, l, "floats", leat.FloatCodec[float64](), leat.FloatCodec[float32]())
	checkTableKeys(m, l, "times", leat.TimeCodec(), leat.TimeCodec())
	checkTableKeys(m, l, "labels", leat.JSONCodec[label](), leat.JSONCodec[string]())
}

// checkTableKeys requires that a table decodes as it did, that each key leads to its row, and that a write replaces that row.
func checkTableKeys[K, V any](m *metered, l *leat.Log, name string, keys leat.Codec[K], values leat.Codec[V]) {
	ctx := m.Context()
	table, err := leat.OpenTable(ctx, l, name, keys, values, leat.TopicConfig{})
	require.NoError(m, err)
	rows, err := table.All().Page(ctx, 100)
	require.NoError(m, err)
	var lines []string
	for _, r := range rows {
		lines = append(lines, fmt.Sprintf("%v=%v", r.Key, r.Value))
		value, found, err := table.Get(ctx, r.Key)
		require.NoError(m, err)
		require.True(m, found, "%s has the key %v", name, r.Key)
		require.Equal(m, r.Value, value)
		require.NoError(m, table.Put(ctx, r.Key, r.Value))
	}
	want, _, _ := strings.Cut(m.State["decoded "+name], "; found [")
	require.Equal(m, want, strings.Join(lines, "; "))
	after, err := table.All().Page(ctx, 100)
	require.NoError(m, err)
	require.Len(m, after, len(rows))
}

// checkReaders compares the queue's jobs and the group's offset with the manifest.
func (m *metered) checkReaders(l *leat.Log) {
	jobs, _, err := l.Jobs(m.Context(), "mailer", leat.JobQuery{})
	require.NoError(m, err)
	var lines []string
	for _, j := range jobs {
		lines = append(lines, fmt.Sprintf("%s@%d %v %d", j.Key, j.Offset, j.State, j.Attempts))
	}
	slices.Sort(lines)
	require.Equal(m, m.State["jobs"], strings.Join(lines, "; "))

	offsets, err := l.GroupOffsets(m.Context(), "readers")
	require.NoError(m, err)
	require.Equal(m, m.State["offset in forever"], fmt.Sprint(offsets[leat.TopicPartition{Topic: "forever"}].Offset))
}

// checkMirror requires that the mirror copies the rest of its source, and nothing twice.
func (m *metered) checkMirror(l *leat.Log) {
	edge := openAll(m, m.path("edge"), dirInfo{Written: m.info.Written})[0]
	copier, err := mirror.New(mirror.Local(edge), mirror.Local(l), mirror.Config{Name: "edge", Topics: map[string]string{"sales": "copied"},
		ExactlyOnce: true, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(m, err)
	ctx, stop := context.WithTimeout(m.Context(), 2*time.Minute)
	var running errgroup.Group
	running.Go(func() error { return copier.Run(ctx) })
	err = copier.Flush(ctx)
	stop()
	require.NoError(m, running.Wait())
	require.NoError(m, err)
	time.Sleep(time.Second) // Flush does not wait for the markers of the last transaction
	require.Equal(m, m.values(edge, "sales"), m.values(l, "copied"))
}

// checkAuthentication requires that a listener without settings admits the stored user, and no anonymous client.
func (m *metered) checkAuthentication(l *leat.Log) {
	addr := clientAddr(1)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) {
		return m.info.network.Node(host).Dial(ctx, addr)
	}
	if len(m.info.Nodes) == 0 {
		addr, dial = leattest.ServeKafkaInMemory(m, l)
	}
	ping := func(opts ...kgo.Opt) error {
		client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.Dialer(dial))...)
		require.NoError(m, err)
		defer client.Close()
		return client.Ping(m.Context())
	}
	require.Error(m, ping())
	require.NoError(m, ping(kgo.SASL(scram.Auth{User: "root", Pass: "test password"}.AsSha256Mechanism())))
}
