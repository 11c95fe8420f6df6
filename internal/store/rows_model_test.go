package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// rowsOf returns the latest committed record of each key, excluding tombstones, in key order.
func (m *txnModel) rowsOf() []keyValue {
	newest := map[string]keyValue{}
	counts := m.counts()
	for i, b := range m.log {
		if !counts[i] {
			continue
		}
		for j, r := range b.records {
			if r.offset = b.at + base.Offset(j); r.offset >= m.start {
				newest[r.key] = r
			}
		}
	}
	maps.DeleteFunc(newest, func(_ string, r keyValue) bool { return r.value == "-" })
	return slices.SortedFunc(maps.Values(newest), func(a, b keyValue) int { return cmp.Compare(a.key, b.key) })
}

// checkRows compares a full scan, a range scan and a lookup with the model.
func (m *txnModel) checkRows(r *rand.Rand, p *Partition) (err error) {
	v := p.store.RowView()
	defer func() { err = errors.Join(err, v.Close()) }()
	want := m.rowsOf()
	got, err := readRows(v, p, nil, nil)
	if err != nil {
		return err
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("rows are %v, want %v", got, want)
	}
	from, to := fmt.Sprint("k", r.IntN(10)), fmt.Sprint("k", r.IntN(10))
	want = slices.DeleteFunc(want, func(r keyValue) bool { return r.key < from || r.key >= to })
	if got, err = readRows(v, p, []byte(from), []byte(to)); err != nil || !slices.Equal(got, want) {
		return fmt.Errorf("rows of [%s, %s) are %v, want %v: %v", from, to, got, want, err)
	}
	one, ok, err := v.Row(p, []byte(from))
	if err != nil || ok != (len(want) > 0 && want[0].key == from) && from < to || ok && string(one.Key) != from {
		return fmt.Errorf("row of %s is %+v, %v, want the first of %v: %v", from, one, ok, want, err)
	}
	now, found, err := p.Row([]byte(from))
	if err != nil || found != ok || !reflect.DeepEqual(now, one) {
		return fmt.Errorf("row of %s is now %+v, %v, and was %+v, %v: %v", from, now, found, one, ok, err)
	}
	return v.Durable(context.Background())
}

func readRows(v *RowView, p *Partition, from, to []byte) (out []keyValue, err error) {
	for r, err := range v.Rows(p, storetype.KeyRange{From: from, To: to}) {
		if err != nil {
			return out, err
		}
		out = append(out, keyValue{string(r.Key), string(r.Value), r.Offset})
	}
	return out, nil
}

// TestRowsMetamorphic is TestTransactionsMetamorphic with rows toggled on and off. The rows must
// always match the latest committed records, and a commit must be rejected exactly if its reads are stale.
func TestRowsMetamorphic(t *testing.T) {
	forSeeds(t, func(t *testing.T, seed uint64) {
		x := &txnRun{t: t, r: rand.New(rand.NewPCG(seed, 3)), disk: faultdisk.NewMem(), now: time.UnixMilli(1_700_000_000_000)}
		x.m.producers, x.m.table = map[int64]*txnModelProducer{}, newTableModel()
		x.opts = db.Options{
			Dir: "log", Clock: fakeclock.StoppedAt(x.now), CacheBytes: 1 << 20, MemTableBytes: 64 << 10, ApartBytes: []int{0, 200}[x.r.IntN(2)],
		}
		x.rowClocks = []int{0, 5}[x.r.IntN(2)]
		x.open(x.disk)
		ops := []weighted{{60, x.append}, {3, x.trim}, {6, x.compact}, {2, x.reopen}, {2, x.crash}, {1, x.checkpoint}, {4, x.keepRows}, {25, x.commitAfterReads}}
		for range *metaSteps / 4 {
			pickWeighted(x.r, ops)()
			if x.rows {
				x.ok(x.m.checkRows(x.r, x.p))
			}
		}
		x.reopen()
		x.ok(x.s.Close())
	})
}

// keepRows enables or, less often, disables rows.
func (x *txnRun) keepRows() {
	x.rows = x.r.IntN(3) > 0
	x.say("rows %v", x.rows)
	x.ok(x.p.KeepRows(x.rows))
}
