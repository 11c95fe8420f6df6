package table

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// words are the values of the index. Some are prefixes of others, or contain the bytes that end a value in an entry.
var words = []string{"", "a", "a\x00", "a\x00\x01", "a\xff", "ab", "b", "\x00\x00", "c"}

// functions are those of two indexes. Each start of the program swaps them.
var functions = [2]func(string, doc) []string{
	tagsOf,
	func(_ string, d doc) []string { return []string{words[d.Version%len(words)]} },
}

// model writes to a table in every possible way, and compares queries with a full scan in the same transaction.
type model struct {
	t          *testing.T
	rng        *rand.Rand
	partitions int

	cluster        *replicationtest.Cluster // nil unless the Logs are its nodes
	dialed         bool
	dir            string
	writer, reader *leat.Log
	theirs, ours   *docs // of the writer, and of the reader
	indexes        [2]*docIndex
	starts         int

	kafka   *kafkaWriter // nil before its first transaction
	ending  sync.WaitGroup
	version int
	found   int
}

func TestQueriesMatchAFullScan(t *testing.T) {
	for _, mode := range []string{"standalone", "dialed", "cluster"} {
		for n := range testenv.Size[uint64](2, 40) {
			t.Run(fmt.Sprint(mode, "/", n), func(t *testing.T) {
				testenv.GateRuns(t, "standalone/0", "dialed/1", "cluster/1")
				synctest.Test(t, func(t *testing.T) {
					m := &model{t: t, rng: rand.New(rand.NewPCG(testenv.Seed(), n)), partitions: 1 + 2*int(n%2), dialed: mode == "dialed", dir: t.TempDir()}
					if mode == "cluster" {
						m.cluster = replicationtest.NewCluster(t, 3, quiet, replicationtest.WithSeed(n+1))
					}
					defer m.endKafka()
					m.start()
					for range testenv.Size(150, 400) {
						m.step()
					}
					require.Greater(t, m.found, 50)
				})
			})
		}
	}
}

func (m *model) step() {
	ctx := m.t.Context()
	switch op := m.rng.IntN(100); {
	case op < 5:
		m.beginKafka()
	case op < 55:
		m.write()
	case op < 57:
		m.restart()
	case op < 60:
		time.Sleep(time.Duration(m.rng.IntN(2000)) * time.Millisecond) // rows expire
	case op < 61:
		m.ending.Wait()
		p, err := m.theirs.Untyped().Topic().Partition(m.rng.Int32N(int32(m.partitions)))
		require.NoError(m.t, err)
		end, err := leat.Latest(p)
		require.NoError(m.t, err)
		require.NoError(m.t, p.DeleteRecords(ctx, max(0, end-5)))
		time.Sleep(time.Second) // until all replicas have applied it, because it causes no conflict
	default:
		m.query()
	}
}

func (m *model) start() {
	if m.cluster != nil {
		m.writer, m.reader = m.cluster.Node(1), m.cluster.Node(2)
	} else {
		m.writer = leattest.New(m.t, quiet, leattest.WithDir(m.dir), leattest.WithoutLeakCheck())
		m.reader = m.writer
	}
	if m.dialed {
		m.reader = leattest.Dial(m.t, m.writer, quiet)
	}
	m.theirs, m.ours = openDocs(m.t, m.writer, m.partitions), openDocs(m.t, m.reader, m.partitions)
	m.starts++
	for i := range m.indexes {
		m.indexes[i] = leat.NewIndex(m.ours, fmt.Sprint(i), leat.StringCodec(), m.function(i))
	}
}

func (m *model) function(index int) func(string, doc) []string { return functions[(index+m.starts)%2] }

func (m *model) restart() {
	m.endKafka()
	if m.cluster == nil {
		require.NoError(m.t, errors.Join(m.reader.Close(), m.writer.Close()))
		m.start()
		return
	}
	node := 1 + m.rng.IntN(3)
	m.cluster.Kill(node)
	m.cluster.Start(node)
	if node == 2 {
		m.start()
		return
	}
	m.writer = m.cluster.Node(1)
	m.theirs = openDocs(m.t, m.writer, m.partitions)
}

func (m *model) key() string { return fmt.Sprint("k", m.rng.IntN(24)) }

func (m *model) word() string { return words[m.rng.IntN(len(words))] }

func (m *model) doc() doc {
	m.version++
	d := doc{Version: m.version}
	for range m.rng.IntN(4) {
		d.Tags = append(d.Tags, strings.ToValidUTF8(m.word(), "\ufffd"))
	}
	return d
}

func (m *model) write() {
	ctx, key, d, other := m.t.Context(), m.key(), m.doc(), m.key()
	update := func(fn func(tx *leat.Tx) error) error { return m.writer.Update(ctx, fn) }
	var err error
	switch op := m.rng.IntN(20); {
	case op < 3:
		err = m.theirs.Delete(ctx, key)
	case op < 6:
		_, err = m.theirs.Topic().Produce(ctx, key, d)
	case op < 7:
		err = update(func(tx *leat.Tx) error { return tx.Put(m.theirs.Untyped(), []byte(key), []byte("not JSON")) })
	case op < 9:
		err = update(func(tx *leat.Tx) error { return m.theirs.PutWithTTLTx(tx, key, d, 1500*time.Millisecond) })
	case op < 11:
		err = update(func(tx *leat.Tx) error { return errors.Join(m.theirs.PutTx(tx, key, d), m.theirs.PutTx(tx, other, d)) })
	case op < 12:
		if m.cluster != nil {
			time.Sleep(500 * time.Millisecond) // until the writer's metadata shows that a restarted node is back
		}
		compact(m.t, m.theirs)
	default:
		err = m.theirs.Put(ctx, key, d)
	}
	require.NoError(m.t, err)
}

// beginKafka starts a transaction that stays open during the next steps.
func (m *model) beginKafka() {
	m.ending.Wait()
	if m.kafka == nil && m.cluster != nil {
		m.kafka = new(newKafkaWriter(m.t, kgo.SeedBrokers(m.cluster.ClientAddrs()...), kgo.Dialer(m.cluster.Dial)))
	} else if m.kafka == nil {
		m.kafka = new(newKafkaWriter(m.t, kafkaOf(m.t, m.writer)...))
	}
	m.kafka.begin(m.key(), m.doc())
	commit := kgo.TransactionEndTry(m.rng.IntN(3) > 0)
	m.ending.Go(func() {
		time.Sleep(300 * time.Millisecond)
		assert.NoError(m.t, m.kafka.EndTransaction(m.t.Context(), commit))
	})
}

func (m *model) endKafka() {
	m.ending.Wait()
	if m.kafka != nil {
		m.kafka.Close()
		m.kafka = nil
	}
}

// selection is a random range, and the same as a predicate that does not use the encoding of entries.
type selection struct {
	docRange
	values  func(string, doc) []string
	matches func(value string) bool
	reverse bool
}

func (m *model) selection() selection {
	n, a, b := m.rng.IntN(2), m.word(), m.word()
	x, s := m.indexes[n], selection{values: m.function(n), reverse: m.rng.IntN(2) == 0}
	switch m.rng.IntN(4) {
	case 0:
		s.docRange, s.matches = x.Equal(a), func(v string) bool { return v == a }
	case 1:
		s.docRange, s.matches = x.Prefix(a), func(v string) bool { return strings.HasPrefix(v, a) }
	case 2:
		s.docRange, s.matches = x.All().From(a).To(b), func(v string) bool { return a <= v && v < b }
	default:
		s.docRange, s.matches = x.All(), func(string) bool { return true }
	}
	if s.reverse {
		s.docRange = s.Reverse()
	}
	return s
}

// result is what a query has found: each row as key:version, and whether a row could not be decoded.
type result struct {
	rows        []string
	undecodable bool
}

func (m *model) query() {
	s, pageSize, writes := m.selection(), 1+m.rng.IntN(8), m.rng.IntN(3)*m.rng.IntN(8)
	inUpdate, ownKey, ownDoc := m.rng.IntN(3) == 0, m.key(), m.doc()
	if inUpdate && m.cluster != nil {
		writes = 0 // they would wait for this transaction's turn
	}
	var got, want result
	fn := func(tx *leat.Tx) error {
		if _, _, err := m.ours.GetTx(tx, "takes the snapshot"); err != nil {
			return err
		}
		for ; writes > 0; writes-- {
			m.write()
		}
		if inUpdate {
			if err := m.ours.PutTx(tx, ownKey, ownDoc); err != nil {
				return err
			}
		}
		var queryErr, scanErr error
		got, queryErr = s.inPages(tx, pageSize)
		want, scanErr = s.byScan(tx, m.ours)
		return cmp.Or(queryErr, scanErr)
	}
	if inUpdate {
		err := m.reader.Update(m.t.Context(), fn)
		if want.undecodable {
			require.ErrorAs(m.t, err, new(*leat.DecodeError))
		} else {
			require.NoError(m.t, err)
		}
	} else {
		require.NoError(m.t, m.reader.View(m.t.Context(), fn))
	}
	require.Equal(m.t, want, got)
	m.found += len(got.rows)

	// While nothing is written and no row expires, pages outside a transaction find the same.
	if m.rng.IntN(4) == 0 {
		m.ending.Wait()
		time.Sleep(2 * time.Second)
		require.NoError(m.t, m.reader.View(m.t.Context(), func(tx *leat.Tx) (err error) {
			want, err = s.byScan(tx, m.ours)
			return err
		}))
		require.Equal(m.t, want, s.outsideTx(m.t, pageSize))
	}
}

func isDecodeError(err error) bool { return errors.As(err, new(*leat.DecodeError)) }

func describe(key string, d doc) string { return fmt.Sprint(key, ":", d.Version) }

func (s selection) inPages(tx *leat.Tx, size int) (r result, _ error) {
	for cursor, n := "", size; n == size; {
		n = 0
		for row, err := range s.After(cursor).ScanTx(tx) {
			if isDecodeError(err) {
				r.undecodable = true
				continue
			} else if err != nil {
				return r, err
			}
			r.rows, cursor = append(r.rows, describe(row.Key, row.Value)), row.Cursor
			n++
			if n == size {
				break
			}
		}
	}
	return r, nil
}

func (s selection) outsideTx(t *testing.T, size int) (r result) {
	for cursor := ""; ; {
		rows, err := s.After(cursor).Page(t.Context(), size)
		if isDecodeError(err) {
			r.undecodable, err = true, nil
		}
		require.NoError(t, err)
		for _, row := range rows {
			r.rows, cursor = append(r.rows, describe(row.Key, row.Value)), row.Cursor
		}
		if len(rows) < size {
			return r
		}
	}
}

func (s selection) byScan(tx *leat.Tx, table *docs) (r result, _ error) {
	var entries [][3]string // value, key and description
	for row, err := range table.All().ScanTx(tx) {
		if isDecodeError(err) {
			r.undecodable = true
			continue
		} else if err != nil {
			return r, err
		}
		for _, value := range s.values(row.Key, row.Value) {
			if s.matches(value) {
				entries = append(entries, [3]string{value, row.Key, describe(row.Key, row.Value)})
			}
		}
	}
	slices.SortFunc(entries, func(a, b [3]string) int { return slices.Compare(a[:], b[:]) })
	for _, e := range slices.Compact(entries) {
		r.rows = append(r.rows, e[2])
	}
	if s.reverse {
		slices.Reverse(r.rows)
	}
	return r, nil
}
