package store

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/producers"
)

// txnRequest is a batch or marker request, which may be sent more than once.
type txnRequest struct {
	kind     layout.TxnKind
	producer int64
	epoch    int16
	seq      int32
	ended    base.Offset
	newEpoch bool
	epochOf  int32 // coordinator epoch
	records  []keyValue
	update   *storetype.UpdateConditions // for a replicated partition
	holds    bool                        // conditions only, without a batch
}

// txnModel is a reference model of a partition with transactions. It keeps every batch ever
// appended.
type txnModel struct {
	log         []txnModelBatch
	start       base.Offset
	compactedTo base.Offset
	producers   map[int64]*txnModelProducer
	appendedAt  int64 // see appendAt
	table       *tableModel
	tracksLast  bool
}

type txnModelBatch struct {
	txnRequest
	at, next base.Offset
}

type txnModelProducer struct {
	epoch         int16
	window        []modelWindow
	first, ended  base.Offset
	coordinatorOf int32
	heard         int64
}

func (m *txnModel) next() base.Offset {
	if len(m.log) == 0 {
		return 0
	}
	return m.log[len(m.log)-1].next
}

func (m *txnModel) producer(id int64) txnModelProducer {
	if p := m.producers[id]; p != nil {
		return *p
	}
	return txnModelProducer{epoch: -1, first: -1, ended: -1, coordinatorOf: -1}
}

// append returns the expected result of a request.
func (m *txnModel) append(a txnRequest) (at base.Offset, dup bool, err error) {
	p := m.producer(a.producer)
	at = m.next()
	if a.kind.IsMarker() {
		switch {
		case a.ended != p.ended:
			return 0, false, storetype.ErrTransactionEnded
		case a.epoch < p.epoch || a.newEpoch && a.epoch == p.epoch:
			return 0, false, storetype.ErrInvalidProducerEpoch
		case a.epochOf < p.coordinatorOf:
			return 0, false, storetype.ErrCoordinatorFenced
		}
		if err := m.table.admit(a, m.start); err != nil {
			return 0, false, err
		}
		p.first, p.ended, p.coordinatorOf = -1, at, a.epochOf
		m.add(a, p, at, 1)
		return at, false, nil
	}
	next := int32(0)
	if a.epoch == p.epoch && len(p.window) > 0 {
		next = p.window[len(p.window)-1].last + 1
	}
	last := a.seq + int32(len(a.records)) - 1
	for _, w := range p.window {
		if a.epoch == p.epoch && w.first == a.seq && w.last == last {
			return w.at, true, nil
		}
	}
	switch {
	case a.epoch < p.epoch:
		return 0, false, storetype.ErrInvalidProducerEpoch
	case a.seq != next && p.epoch >= 0:
		return 0, false, storetype.ErrOutOfOrderSequence
	case a.kind == layout.TxnNone && p.first >= 0:
		return 0, false, storetype.ErrInvalidTransactionState
	case a.kind == layout.TxnData && a.ended != p.ended:
		return 0, false, storetype.ErrTransactionEnded
	case a.kind == layout.TxnData && p.first >= 0 && a.epoch > p.epoch:
		return 0, false, storetype.ErrInvalidTransactionState
	}
	if err := m.table.admit(a, m.start); err != nil {
		return 0, false, err
	}
	if a.update != nil && a.update.Last != nil {
		if err := m.admitLast(*a.update.Last, a.producer); err != nil {
			return 0, false, err
		}
	}
	if a.kind == layout.TxnData && p.first < 0 {
		p.first = at
	}
	if a.epoch != p.epoch {
		p.window = nil
	}
	p.window = append(slices.Clone(p.window), modelWindow{a.seq, last, at})
	p.window = p.window[max(0, len(p.window)-5):]
	m.add(a, p, at, len(a.records))
	return at, false, nil
}

// appendAt is append for a replicated partition, which expires producers that have been idle for a
// day at the command's time.
func (m *txnModel) appendAt(a txnRequest, now int64) (at base.Offset, dup bool, err error) {
	now = max(now, m.appendedAt)
	if p := m.producers[a.producer]; p != nil && p.first < 0 && p.heard < now-producers.ReplicatedExpiration.Milliseconds() {
		delete(m.producers, a.producer)
	}
	if a.holds {
		at, err = -1, m.hold(a)
	} else {
		at, dup, err = m.append(a)
	}
	if p := m.producers[a.producer]; p == nil {
		m.appendedAt = now
	} else if err == nil && !dup && !a.holds {
		m.appendedAt, p.heard = now, now
	}
	return at, dup, err
}

func (m *txnModel) add(a txnRequest, p txnModelProducer, at base.Offset, n int) {
	if a.epoch != p.epoch && a.kind.IsMarker() {
		p.window = nil
	}
	p.epoch = a.epoch
	m.producers[a.producer] = &p
	m.log = append(m.log, txnModelBatch{a, at, at + base.Offset(n)})
	m.table.follow(a, at, m.start)
}

func (m *txnModel) stable() base.Offset {
	stable := m.next()
	for _, p := range m.producers {
		if p.first >= 0 {
			stable = min(stable, p.first)
		}
	}
	return max(stable, m.start)
}

// committed returns the committed records below the last stable offset, including removed ones.
func (m *txnModel) committed() (out []keyValue) {
	counts, stable := m.counts(), m.stable()
	for i, b := range m.log {
		if b.at >= stable {
			break
		}
		for j, r := range b.records {
			if r.offset = b.at + base.Offset(j); counts[i] && r.offset < stable {
				out = append(out, r)
			}
		}
	}
	return out
}

// counts reports for each batch whether its records are committed.
func (m *txnModel) counts() []bool {
	counts := make([]bool, len(m.log))
	committed := map[int64]bool{} // by the producer's next marker
	for i, b := range slices.Backward(m.log) {
		if b.kind.IsMarker() {
			committed[b.producer] = b.kind == layout.TxnCommit
		}
		counts[i] = b.kind == layout.TxnNone || b.kind == layout.TxnData && committed[b.producer]
	}
	return counts
}

// check compares a read_committed read from an offset with the model. Records that compaction may
// have removed can be missing, but not the last record of a key that has a value.
func (m *txnModel) check(p *Partition, from base.Offset, maxBytes int) error {
	if p.LastStable() != m.stable() || p.HighWatermark() != m.next() || p.LogStart() != m.start {
		return fmt.Errorf("stable up to %d, has [%d, %d); want %d, [%d, %d)", p.LastStable(), p.LogStart(), p.HighWatermark(), m.stable(), m.start, m.next())
	}
	got, next, err := readCommitted(p, from, maxBytes)
	if err != nil {
		return err
	}
	if next != max(from, m.stable()) {
		return fmt.Errorf("reading from %d ended at %d, the last stable offset is %d", from, next, m.stable())
	}
	want := m.committed()
	last := map[string]base.Offset{}
	for _, r := range want {
		if r.offset < m.compactedTo {
			last[r.key] = r.offset
			if r.value == "-" {
				last[r.key] = -1
			}
		}
	}
	for _, r := range want {
		switch {
		case r.offset < from:
		case len(got) > 0 && got[0] == r:
			got = got[1:]
		case r.offset >= m.compactedTo || last[r.key] == r.offset:
			return fmt.Errorf("reading from %d: %+v is missing, before %+v", from, r, got[:min(2, len(got))])
		}
	}
	if len(got) > 0 {
		return fmt.Errorf("reading from %d: %+v is not committed", from, got[0])
	}
	return nil
}

type txnRun struct {
	t         *testing.T
	r         *rand.Rand
	disk      *faultdisk.Mem
	opts      db.Options
	s         *Store
	p         *Partition
	m         txnModel
	sent      []txnRequest
	now       time.Time
	values    int
	keys      int // 0: ten
	copies    int
	rows      bool // the partition materializes rows
	rowClocks int  // 0: unchanged
	history   []string
}

// TestTransactionsMetamorphic runs several transactional producers with delayed and duplicated
// requests, and compares the store with the model.
func TestTransactionsMetamorphic(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		x := &txnRun{t: t, r: rand.New(rand.NewPCG(seed, 2)), disk: faultdisk.NewMem(), now: time.UnixMilli(1_700_000_000_000)}
		x.m.producers = map[int64]*txnModelProducer{}
		x.opts = db.Options{
			Dir: "log", Clock: fakeclock.StoppedAt(x.now), CacheBytes: 1 << 20, MemTableBytes: 64 << 10,
			TailCacheBytes: []int64{1, 1 << 10, 1 << 20}[x.r.IntN(3)], ApartBytes: []int{0, 200}[x.r.IntN(2)],
		}
		x.open(x.disk)
		ops := []weighted{{60, x.append}, {20, x.read}, {3, x.trim}, {6, x.compact}, {2, x.reopen}, {2, x.crash}, {1, x.checkpoint}}
		for range *metaSteps {
			pickWeighted(x.r, ops)()
		}
		x.reopen()
		x.ok(x.s.Close())
	})
}

func (x *txnRun) ok(err error) {
	x.t.Helper()
	if err != nil {
		require.NoError(x.t, err, "the last steps were\n%s", strings.Join(x.history[max(0, len(x.history)-40):], "\n"))
	}
}

func (x *txnRun) say(format string, args ...any) {
	x.history = append(x.history, fmt.Sprintf(format, args...))
}

func (x *txnRun) open(disk *faultdisk.Mem) {
	x.disk, x.opts.FS = disk, disk
	s, err := Open(x.opts)
	x.ok(err)
	x.s = s
	if x.rowClocks > 0 {
		s.rows.clocks, s.rows.piece = x.rowClocks, 1<<10
	}
	x.p, err = s.Partition(1)
	x.ok(err)
	x.checkAll()
}

func (x *txnRun) checkAll() {
	x.t.Helper()
	x.ok(x.p.valid())
	x.ok(x.p.app.producers.Validate())
	x.ok(x.m.check(x.p, x.m.start, 1<<20))
	x.ok(x.m.checkLastRecord(x.p))
	if x.rows {
		x.ok(x.m.checkRows(x.r, x.p))
	}
	for id, want := range x.m.producers {
		if first, ended := x.p.Transaction(id); first != want.first || ended != want.ended {
			x.ok(fmt.Errorf("producer %d: open since %d, ended at %d; want %+v", id, first, ended, *want))
		}
	}
}

// request generates a request, usually a valid one, or repeats an earlier request.
func (x *txnRun) request(m *txnModel) txnRequest {
	if len(x.sent) > 0 && x.r.IntN(5) == 0 {
		return x.sent[max(0, len(x.sent)-1-x.r.IntN(30))]
	}
	id := int64(1 + x.r.IntN(4))
	p := m.producer(id)
	a := txnRequest{producer: id, epoch: max(0, p.epoch), ended: p.ended, kind: layout.TxnData, epochOf: max(0, p.coordinatorOf)}
	switch x.r.IntN(12) {
	case 0, 1, 2:
		a.kind = []layout.TxnKind{layout.TxnAbort, layout.TxnCommit}[x.r.IntN(2)]
		if a.newEpoch = x.r.IntN(2) == 0; a.newEpoch {
			a.epoch++
		}
		a.epochOf += int32(x.r.IntN(10)) / 9
		return a
	case 3, 4:
		if p.first < 0 || x.r.IntN(4) == 0 {
			a.kind = layout.TxnNone
		}
	case 5:
		a.epoch = max(0, a.epoch+int16(x.r.IntN(3))-1)
	}
	if a.epoch == p.epoch && len(p.window) > 0 {
		a.seq = p.window[len(p.window)-1].last + 1
	}
	for range 1 + x.r.IntN(3) {
		x.values++
		value := "-"
		if x.r.IntN(5) > 0 {
			value = fmt.Sprint("v", x.values, strings.Repeat("x", x.r.IntN(300)))
		}
		a.records = append(a.records, keyValue{key: fmt.Sprint("k", x.r.IntN(cmp.Or(x.keys, 10))), value: value})
	}
	return a
}

// build returns the batch of a request.
func (q *txnRequest) build(t testing.TB) *storetype.Append {
	if q.kind.IsMarker() {
		return toAppend(t, recordbatch.BuildMarker(recordbatch.Marker{Commit: q.kind == layout.TxnCommit, CoordinatorEpoch: q.epochOf}, q.producer, q.epoch, 5))
	}
	return keyed(t, recordbatch.FinishOptions{ProducerID: q.producer, ProducerEpoch: q.epoch, BaseSequence: q.seq, Transactional: q.kind == layout.TxnData}, 5, q.records...)
}

func (x *txnRun) append() {
	type outcome struct {
		at  base.Offset
		dup bool
		err error
	}
	var want []outcome
	var appends []*storetype.Append
	for range 1 + x.r.IntN(3) {
		q := x.request(&x.m)
		x.sent = append(x.sent, q)
		a := q.build(x.t)
		a.Partition, a.Ended, a.NewEpoch = x.p, q.ended, q.newEpoch
		at, dup, err := x.m.append(q)
		brief := q
		brief.records = nil
		x.say("%+v, %d records: %d %v %v", brief, len(q.records), at, dup, err)
		want, appends = append(want, outcome{at, dup, err}), append(appends, a)
	}
	x.ok(x.s.Append(appends, storetype.AppendHooks{}))
	for i, a := range appends {
		if w := want[i]; !errors.Is(a.Err, w.err) || (w.err == nil && (a.Err != nil || a.BaseOffset != w.at || a.Duplicate != w.dup)) {
			x.ok(fmt.Errorf("append %d: %d %v %v, want %+v", i, a.BaseOffset, a.Duplicate, a.Err, w))
		}
	}
}

func (x *txnRun) read() {
	from := x.m.start + base.Offset(x.r.Int64N(int64(x.m.next()-x.m.start)+1))
	x.ok(x.m.check(x.p, from, []int{1, 500, 5000, 1 << 20}[x.r.IntN(4)]))
}

func (x *txnRun) trim() {
	to := x.m.start + base.Offset(x.r.Int64N(int64(x.m.next()-x.m.start)/2+2))
	if to > x.m.next() {
		return
	}
	x.say("trim to %d", to)
	x.ok(x.p.TrimTo(to))
	x.m.start, x.m.compactedTo = to, max(x.m.compactedTo, to)
	x.checkAll()
}

func (x *txnRun) compact() {
	x.now = x.now.Add(time.Duration(x.r.IntN(3000)) * time.Millisecond)
	x.say("compact at %d", x.now.UnixMilli())
	st, err := x.p.Compact(x.t.Context(), CompactOptions{Now: x.now.UnixMilli(), DeleteRetention: time.Duration(x.r.IntN(3000)) * time.Millisecond, MemoryBytes: 1})
	x.ok(err)
	if st.CompactedTo > x.m.stable() {
		x.ok(fmt.Errorf("compacted to %d, the last stable offset is %d", st.CompactedTo, x.m.stable()))
	}
	x.m.compactedTo = st.CompactedTo
	x.checkAll()
}

func (x *txnRun) checkpoint() {
	x.copies++ // a crash may bring back a removed checkpoint
	o := x.opts
	o.Dir = fmt.Sprint("copies/", x.copies)
	x.ok(x.s.Checkpoint(o.Dir))
	s, err := Open(o)
	x.ok(err)
	p, err := s.Partition(1)
	x.ok(err)
	x.ok(x.m.check(p, x.m.start, 1<<20))
	if x.rows {
		x.ok(x.m.checkRows(x.r, p))
	}
	x.ok(s.Close())
	x.ok(x.s.FS().RemoveAll("copies"))
}

func (x *txnRun) reopen() {
	x.say("reopen")
	x.ok(x.s.Close())
	x.open(x.disk)
}

func (x *txnRun) crash() {
	x.say("crash")
	crashed := x.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[x.r.IntN(3)], RNG: rand.New(rand.NewPCG(x.r.Uint64(), 1))})
	x.ok(x.s.Close())
	x.open(crashed)
}
