package archive

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
)

const (
	// defaultRetention is that of a new bucket whose writer sets none, and has had none.
	defaultRetention = 24 * time.Hour
	// unknownRetention keeps all snapshots until a writer sets a retention.
	unknownRetention time.Duration = -1
	// snapshotPeriodMax bounds writer.snapshotPeriod.
	snapshotPeriodMax = time.Hour
	// collectionsPerRetention and collectionPeriodMax determine writer.collectionPeriod.
	collectionsPerRetention, collectionPeriodMax = 24, 7 * 24 * time.Hour
)

// inherit loads what governs deletion from the bucket: the retention and the confirmed time. last is as for begin, and an empty
// log gets the directory's last retention, if it has one.
func (w *writer) inherit(ctx context.Context, id string, last *header, previous time.Duration) (err error) {
	var stored time.Duration
	var newest *manifest
	w.clock.created = last == nil || last.Snapshot == position{}
	if last == nil {
		stored = previous
	} else if last.Identity.ID == id {
		stored = last.Retention
	}
	if !w.clock.created {
		if m, err := readManifest(ctx, w.Bucket, id, last.Snapshot); err == nil {
			newest, w.clock.state = m, m.Clock
		} else if !isUnreadable(err) {
			return err
		}
	}
	switch {
	case w.Retention > 0:
		w.retention = w.Retention
	case stored != 0:
		w.retention = stored
	default:
		w.retention, err = w.firstRetention(ctx, id, last, newest)
		if err != nil {
			return err
		}
	}
	if w.retention == unknownRetention {
		w.Logger.Warn("the bucket's retention is unknown; no backup expires until it is set")
	} else if stored != 0 && stored != w.retention {
		w.Logger.Info("changing the bucket's retention", "from", max(stored, 0), "to", w.retention)
	}
	if alert := w.unsetRetention(); alert != "" {
		w.Logger.Warn("deletion policy needs attention", "alert", alert)
	}
	return w.clock.load(w.Clock)
}

// firstRetention returns the retention of a bucket that stores none. Earlier
// releases kept one snapshot beyond their retention. So the age of the oldest is an upper bound if its predecessor has
// expired, and that of the second is a lower bound. newest is nil if it is unreadable.
func (w *writer) firstRetention(ctx context.Context, id string, last *header, newest *manifest) (time.Duration, error) {
	listed, err := listSnapshots(ctx, w.Bucket)
	if err != nil || len(listed) == 0 || last != nil && last.Snapshot == (position{}) {
		return defaultRetention, err
	}
	const slack = 2 * snapshotPeriodMax // between snapshots, and since the last collection
	retention := defaultRetention
	for i, at := range listed[:min(len(listed), 2)] {
		switch m, err := readManifest(ctx, w.Bucket, id, at); {
		case err != nil && !isUnreadable(err):
			return 0, err
		case err != nil, newest == nil, m.Previous == position{}:
			return unknownRetention, nil
		case i == 0:
			if age := last.Time.Sub(m.Time); age > defaultRetention+slack {
				retention += age.Truncate(defaultRetention)
			}
		case last.Collected.Sub(m.Time) > defaultRetention, newest.Time.Sub(m.Time) > defaultRetention+slack: // a crash loses Collected
			return unknownRetention, nil
		}
	}
	return retention, nil
}

// snapshotPeriod is the time between snapshots while there are writes, unless they are wasteful.
func (w *writer) snapshotPeriod() time.Duration {
	if w.retention == unknownRetention {
		return snapshotPeriodMax
	}
	return min(snapshotPeriodMax, max(w.retention, time.Minute))
}

// collectionPeriod is the time between collections. Each reads all manifests, so a fixed share of those must have expired
// for the cost to follow the writes, whatever the retention.
func (w *writer) collectionPeriod() time.Duration {
	if w.retention == unknownRetention {
		return collectionPeriodMax
	}
	return min(max(w.snapshotPeriod(), w.retention/collectionsPerRetention), collectionPeriodMax)
}

// alerts describes what limits the history of the bucket, given the last collection. It does not block.
func (w *writer) alerts(c collection) (all []string) {
	if w.retention == unknownRetention {
		all = append(all, "the bucket stores no retention, and its history does not prove the default, so no backup expires; "+
			"set RemoteConfig.Retention (--bucket-retention, or --retention for a cluster) once")
	}
	if alert := w.unsetRetention(); alert != "" {
		all = append(all, alert)
	}
	if c.lost != nil {
		all = append(all, fmt.Sprintf("earlier times of the backup may not be restorable: %v; check the bucket's lifecycle rules and keys", c.lost))
	}
	return all
}

// unsetRetention returns an alert if the writer sets no retention and the bucket's is not the default, or else "".
func (w *writer) unsetRetention() string {
	if w.Retention > 0 || w.retention <= 0 || w.retention == defaultRetention {
		return ""
	}
	return fmt.Sprintf("the bucket keeps its stored retention of %v, which the config does not set; set RemoteConfig.Retention "+
		"(--bucket-retention, or --retention for a cluster) to that value, or to %v to apply the default", w.retention, defaultRetention)
}

// bucketClock is the confirmed time of a bucket. Its state is in the manifests, so it advances even if every writer
// runs for seconds in a new directory.
type bucketClock struct {
	*clockguard.Guard
	created bool
	state   []byte
	// skew returns the sum of the wall clock's steps since load.
	skew func() time.Duration
}

var _ clockguard.Store = (*bucketClock)(nil)

func (c *bucketClock) load(clock base.Clock) error {
	steady := time.Now
	if _, ok := clock.(interface{ Elapsed() time.Duration }); ok {
		steady = base.Steady(clock)
	}
	wall, began := clock.Now().Round(0), steady()
	c.skew = func() time.Duration { return clock.Now().Sub(wall) - steady().Sub(began) }
	c.Guard = clockguard.New(clock, nil)
	return c.Load(c)
}

// stepBetween returns the step between two results of skew, or 0 if it is negligible.
func stepBetween(before, after time.Duration) time.Duration {
	if step := after - before; step.Abs() > clockguard.Tolerance {
		return step
	}
	return 0
}

func (c *bucketClock) Get(string) ([]byte, bool, error) { return c.state, c.state != nil, nil }
func (c *bucketClock) Created() bool                    { return c.created }
func (c *bucketClock) Full() bool                       { return false }

func (c *bucketClock) Set(name string, value []byte) error { return c.SetUncaptured(name, value) }
func (c *bucketClock) SetUncaptured(_ string, state []byte) error {
	c.state = state
	return nil
}
