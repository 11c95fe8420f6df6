package unattended

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// progressBound is the time in which work that can run must be done. After a crash, a job first waits
// for its lock to expire.
const progressBound = time.Minute

// model writes the program's input, and knows what must become of it.
type model struct {
	*program
	bytes *rand.ChaCha8
	rng   *rand.Rand

	keys     int
	unread   []string       // keys that the group must read
	balances map[string]int // deposits by account
	jobs     map[string]jobKind
	archived []uint32 // the checksums of the records in archive
}

func (m *model) newKey(prefix string) []byte {
	m.keys++
	return fmt.Appendf(nil, "%s-%d", prefix, m.keys)
}

// noise returns bytes that cannot be compressed.
func (m *model) noise(n int) []byte {
	b := make([]byte, n)
	_, _ = m.bytes.Read(b) // never fails
	return b
}

// write stores records on a random machine, all or none.
func (m *model) write(rs []leat.Record) error {
	return m.client(m.rng.IntN(3)).Update(m.t.Context(), func(tx *leat.Tx) error { return tx.Produce(rs...) })
}

// valueBytes is the size of the large values, and chunk the number of them in one write.
const valueBytes, chunk = 4 << 10, 64

func (m *model) addEvents() {
	var rs []leat.Record
	for i := range chunk {
		account := "account-" + strconv.Itoa(i%4)
		m.balances[account]++
		rs = append(rs, leat.Record{Topic: events, Key: m.newKey("event"), Value: m.noise(valueBytes)},
			leat.Record{Topic: deposits, Key: m.newKey("deposit"), Value: []byte(account)})
	}
	require.NoError(m.t, m.write(rs))
	for _, r := range rs {
		m.unread = append(m.unread, string(r.Key))
	}
}

func (m *model) addToArchive() {
	rs := make([]leat.Record, chunk/4)
	for i := range rs {
		rs[i] = leat.Record{Topic: archive, Value: m.noise(valueBytes)}
		m.archived = append(m.archived, crc32.ChecksumIEEE(rs[i].Value))
	}
	require.NoError(m.t, m.write(rs))
}

// readArchive returns the number of records in archive, and fails the test unless they are the first that were written.
func (m *model) readArchive() (n int, err error) {
	c, err := m.client(m.rng.IntN(3)).NewConsumer(leat.Assign(archive), leat.StartAt(leat.Earliest))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	for r, err := range c.RecordsToEnd(m.t.Context()) {
		if err != nil {
			return n, err
		}
		require.True(m.t, n < len(m.archived) && m.archived[n] == crc32.ChecksumIEEE(r.Value), "record %d of the archive, at offset %d, is wrong", n, r.Offset)
		n++
	}
	return n, nil
}

func (m *model) checkArchive() error {
	n, err := m.readArchive()
	if err == nil {
		require.Equal(m.t, len(m.archived), n, "records in the archive")
	}
	return err
}

func (m *model) addSessions() error {
	rs := make([]leat.Record, chunk)
	for i := range rs {
		rs[i] = leat.Record{Topic: sessions, Key: m.newKey(string(watched[i%len(watched)])), Value: m.noise(valueBytes)}
	}
	return m.write(rs)
}

func (m *model) addJobs(n int, v job) {
	rs := make([]leat.Record, n)
	for i := range rs {
		r := &rs[i]
		r.Topic, r.Key = jobs, m.newKey("job")
		if v.Kind == delayed {
			v.Padding, r.Headers = m.noise(valueBytes), []leat.Header{leat.NotBefore(v.NotBefore)}
		}
		var err error
		r.Value, err = json.Marshal(v)
		require.NoError(m.t, err)
		m.jobs[string(r.Key)] = v.Kind
	}
	require.NoError(m.t, m.write(rs))
}

// awaitWork waits until the program has caught up, and has finished the jobs of the given kinds.
func (m *model) awaitWork(kinds ...jobKind) {
	m.t.Helper()
	m.await(func() error { return errors.Join(m.checkGroup(), m.checkCounts(kinds), m.checkCopies()) })
}

func (m *model) checkGroup() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unread = slices.DeleteFunc(m.unread, func(key string) bool {
		read := m.read[key]
		delete(m.read, key)
		return read
	})
	if len(m.unread) > 0 {
		return fmt.Errorf("the group has not read %d records, such as %s", len(m.unread), m.unread[0])
	}
	return nil
}

func (m *model) scan(table string) (rows map[string]string, err error) {
	rows = make(map[string]string)
	for r, err := range m.table(m.log(0), table).Scan(m.t.Context(), leat.KeyRange{}) {
		if err != nil {
			return nil, err
		}
		rows[string(r.Key)] = string(r.Value)
	}
	return rows, nil
}

// checkCounts fails the test if anything took effect twice. It returns an error for work that is not done.
func (m *model) checkCounts(kinds []jobKind) error {
	rows, err := m.scan(counts)
	if err != nil {
		return err
	}
	for account, want := range m.balances {
		n, _ := strconv.Atoi(rows[account]) // 0 without a row
		require.LessOrEqual(m.t, n, want, "Process applied deposits of %s twice", account)
		if n < want {
			err = fmt.Errorf("Process has applied %d of the %d deposits of %s", n, want, account)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for key, kind := range m.jobs {
		done, isDead := rows[key] != "", m.read[key]
		switch {
		case done && (rows[key] != "1" || isDead), isDead && kind != poison && kind != hanging:
			m.t.Fatalf("the %s job %s took effect %q times; dead letter: %v", kind, key, rows[key], isDead)
		case !done && !isDead && slices.Contains(kinds, kind):
			err = fmt.Errorf("the %s job %s is not finished", kind, key)
		}
	}
	return err
}

func (m *model) checkCopies() error {
	rows, err := m.scan(sessions)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	copied := make(map[string]bool)
	for i := range m.copies {
		maps.Copy(copied, m.copies[i].keys)
	}
	if !maps.EqualFunc(rows, copied, func(string, bool) bool { return true }) {
		return fmt.Errorf("the watchers have %d rows, and the table %d", len(copied), len(rows))
	}
	return nil
}
