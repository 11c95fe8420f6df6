package unattended

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// policy has the settings by which the owner lets leat delete. All exceed the 7 days of Kafka and of earlier releases.
type policy struct{ records, offsets, backups time.Duration }

const (
	rowTTL = 20 * day
	// quiet is an empty topic, so only the policy keeps the offsets that are committed for it.
	quiet = "quiet"
	// groups is the place of those offsets. The other places are topics.
	groups = "groups"

	// earlyBound and lateBound are how long before and after the end of its lifetime an item may be deleted.
	earlyBound, lateBound = 2 * time.Minute, 3 * day
)

// item is a record, a row, or a group with a committed offset.
type item struct {
	place, key string
	written    time.Time
	released   bool // a policy has allowed its deletion
}

// restorePoint is a time at which the backup had a known number of deposits.
type restorePoint struct {
	at       time.Time
	deposits int
}

// oracle writes items, and knows from the true time and the last explicit policy which of them must exist.
type oracle struct {
	*machines
	policy   policy
	doubt    time.Duration // by which items may outlive their lifetime, because of ambiguous timestamps
	items    []item
	deposits int
	points   []restorePoint
}

func (o *oracle) createTopics() {
	for name, cfg := range map[string]leat.TopicConfig{
		events:   {},
		quiet:    {},
		archive:  tiered(leat.TopicConfig{}),
		deposits: {Retention: leat.Forever},
		sessions: {CleanupPolicy: leat.Compact, Table: true, RowTTL: rowTTL},
	} {
		_, err := o.log(0).CreateTopic(o.t.Context(), name, cfg)
		require.NoError(o.t, err)
	}
}

// write adds an item to each place, through each machine.
func (o *oracle) write() {
	o.t.Helper()
	o.writeThrough(o.logs...)
}

// writeThrough adds an item to each place, through each Log.
func (o *oracle) writeThrough(logs ...*leat.Log) {
	o.t.Helper()
	for _, l := range logs {
		key := strconv.Itoa(o.deposits)
		var rs []leat.Record
		for _, topic := range []string{events, archive, deposits, sessions} {
			rs = append(rs, leat.Record{Topic: topic, Key: []byte(key), Value: []byte("value")})
		}
		err := l.Update(o.t.Context(), func(tx *leat.Tx) error { return tx.Produce(rs...) })
		if errors.Is(err, leat.ErrInvalidRecord) && (o.cluster != nil || l != o.log(0)) {
			continue // the timestamps are in the future by the leader's clock
		}
		require.NoError(o.t, err)
		o.deposits++
		for _, r := range rs {
			o.items = append(o.items, item{place: r.Topic, key: key, written: o.clock.Now()})
		}
		require.NoError(o.t, l.SetGroupOffsets(o.t.Context(), key, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: quiet}: {}}))
		o.items = append(o.items, item{place: groups, key: key, written: o.clock.Now()})
	}
}

// addRestorePoint writes before and after a time, which a restore must then separate. The clock must be right.
func (o *oracle) addRestorePoint() {
	o.t.Helper()
	o.write()
	if o.cluster != nil {
		return
	}
	o.waitBackup(recoveryBound)
	time.Sleep(time.Second)
	o.points = append(o.points, restorePoint{o.clock.Now(), o.deposits})
	time.Sleep(time.Second)
	o.write()
	o.waitBackup(recoveryBound)
}

// overdue returns the time since the end of an item's lifetime, which is negative until then.
func (o *oracle) overdue(it item) time.Duration {
	lifetime := map[string]time.Duration{events: o.policy.records, archive: o.policy.records, groups: o.policy.offsets,
		sessions: rowTTL, deposits: leat.Forever}[it.place]
	if lifetime == leat.Forever {
		return -year
	}
	return o.clock.Now().Sub(it.written) - lifetime
}

// release notes what the policy allows to be deleted now. A later policy cannot bring that back.
func (o *oracle) release() {
	for i, it := range o.items {
		o.items[i].released = it.released || o.overdue(it) > -earlyBound
	}
	o.points = slices.DeleteFunc(o.points, func(p restorePoint) bool { return o.clock.Now().Sub(p.at) > o.policy.backups-earlyBound })
}

// keys returns the keys that a Log has in a place.
func (o *oracle) keys(l *leat.Log, place string) (map[string]bool, error) {
	ctx, keys := o.t.Context(), make(map[string]bool)
	if place == groups {
		all, err := l.Groups(ctx)
		for _, g := range all {
			offsets, failed := l.GroupOffsets(ctx, g.Group)
			keys[g.Group], err = len(offsets) > 0, errors.Join(err, failed)
		}
		return keys, err
	}
	c, err := l.NewConsumer(leat.Assign(place), leat.StartAt(leat.Earliest))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return nil, err
		}
		keys[string(r.Key)] = r.Value != nil
	}
	return keys, nil
}

// wait lets n periods of d pass. Before each, it sends every group a request without effect, because each leap
// can move a coordinator, and the new one must have loaded the groups before the next.
func (o *oracle) wait(n int, d time.Duration) {
	for range n {
		o.await(func() error {
			keys, err := o.keys(o.log(0), groups)
			for group := range keys {
				err = errors.Join(err, o.log(0).DeleteGroupOffsets(o.t.Context(), group, leat.TopicPartition{Topic: events}))
			}
			return err
		})
		o.skip(1, d)
	}
}

// checkItems fails the test if an item is lost. It returns an error if one is kept for too long.
func (o *oracle) checkItems() (err error) {
	found := make(map[string]map[string]bool)
	for _, place := range []string{events, archive, deposits, sessions, groups} {
		if found[place], err = o.keys(o.log(0), place); err != nil {
			return err
		}
	}
	o.release()
	for _, it := range o.items {
		switch exists := found[it.place][it.key]; {
		case !exists && !it.released:
			o.t.Errorf("item %s of %s is lost, %v after it was written", it.key, it.place, o.clock.Now().Sub(it.written))
		case exists && o.overdue(it) > lateBound+o.doubt:
			err = fmt.Errorf("item %s of %s still exists %v after its lifetime", it.key, it.place, o.overdue(it))
		}
	}
	if o.t.Failed() {
		o.t.FailNow()
	}
	return err
}

// checkRestore restores a point. It must have its deposits, and its tiered records must be readable.
func (o *oracle) checkRestore(p restorePoint) {
	ctx, dir := o.t.Context(), o.t.TempDir()
	client := o.bucket.Client()
	client.SetFault(o.fault)
	require.NoError(o.t, leat.Restore(ctx, client, dir, p.at), "at %v", o.clock.Now())
	l, err := leat.Open(ctx, leat.Config{Dir: dir, Clock: o.clock, Remote: &leat.RemoteConfig{Bucket: client, ReadOnly: true}})
	require.NoError(o.t, err)
	defer func() { require.NoError(o.t, errors.Join(l.Close(), os.RemoveAll(dir))) }()
	keys, err := o.keys(l, deposits)
	require.NoError(o.t, err)
	require.Equal(o.t, p.deposits, len(keys), "deposits in the restore of %v", p.at)
	_, err = o.keys(l, archive)
	require.NoError(o.t, err, "the restore of %v", p.at)
}

// check compares the Log with the items, and restores the oldest and the newest point.
func (o *oracle) check() {
	o.await(o.checkItems)
	for i, p := range o.points {
		if i == 0 || i == len(o.points)-1 {
			o.checkRestore(p)
		}
	}
}
