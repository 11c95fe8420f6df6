package unattended

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

var onlyMistakes = flag.String("leat.mistakes", "", "the careless owner's mistakes, separated by commas; all if empty")

func TestCarelessOwnerStandalone(t *testing.T) {
	testenv.SkipUnderRace(t, "takes a minute")
	simulateOwner(t, 1)
}

func TestCarelessOwnerCluster(t *testing.T) {
	testenv.SkipUnderRace(t, "takes minutes")
	simulateOwner(t, 3)
}

// owner operates the machines, and makes mistakes. The machines' shared clock has the true time.
type owner struct {
	oracle
	rng   *rand.Rand
	skews []atomic.Int64 // the error of each machine's wall clock

	// What the next starts lack.
	withoutPolicy, withoutBucket bool
}

// processClock is the clock of one process: its wall time can be wrong, and its monotonic time says nothing about downtime.
type processClock struct {
	truth   *fakeclock.Manual
	skew    *atomic.Int64
	started time.Duration
}

func (c processClock) Now() time.Time                      { return c.truth.Now().Add(time.Duration(c.skew.Load())) }
func (c processClock) Elapsed() time.Duration              { return c.truth.Elapsed() - c.started }
func (c processClock) NewTimer(d time.Duration) leat.Timer { return c.truth.NewTimer(d) }

type mistake struct {
	name string
	make func()
}

func simulateOwner(t *testing.T, n int) {
	seed := testenv.Seed()
	synctest.Test(t, func(t *testing.T) {
		o := &owner{rng: rand.New(rand.NewPCG(seed, 0)), skews: make([]atomic.Int64, n)}
		o.machines, o.policy = newMachines(t, fakeclock.Running(t), n, seed), policy{30 * day, 40 * day, 20 * day}
		o.adjust = o.settings
		o.start()
		defer o.stop()
		defer o.logWarnings()
		o.createTopics()
		o.settle()
		mistakes := o.mistakes()
		require.NotEmpty(t, mistakes)
		for range testenv.Size(1, 8) {
			for _, i := range o.rng.Perm(len(mistakes)) {
				o.begin(mistakes[i].name)
				mistakes[i].make()
				o.settle()
			}
		}
		o.begin("all lifetimes end")
		o.setPolicy(policy{10 * day, 10 * day, 2 * day})
		o.wait(12, 4*day+o.doubt/12)
		o.await(o.checkItems)
		o.await(o.checkBucketShrunk)
	})
}

func (o *owner) mistakes() []mistake {
	all := []mistake{
		{"new-policy", o.newPolicy},
		{"missing-settings", o.missingSettings},
		{"clock-ahead", func() { o.clockStep(o.wrongBy()) }},
		{"clock-behind", func() { o.clockStep(-o.wrongBy()) }},
		{"boot-ahead", func() { o.bootWithWrongClock(o.wrongBy()) }},
		{"boot-behind", func() { o.bootWithWrongClock(-o.wrongBy()) }},
		{"dialed-clock", o.dialWithWrongClock},
		{"downtime", o.downtime},
		{"stale-directory", o.staleDirectory},
	}
	if o.cluster == nil {
		all = append(all, mistake{"missing-bucket", o.missingBucket}, mistake{"copied-directory", o.copiedDirectory},
			mistake{"lost-objects", o.lostObjects}, mistake{"archived-objects", o.archivedObjects}, mistake{"lost-segment", o.lostSegment})
	}
	return slices.DeleteFunc(all, func(m mistake) bool {
		return *onlyMistakes != "" && !slices.Contains(strings.Split(*onlyMistakes, ","), m.name)
	})
}

func (o *owner) settings(id int, cfg *leat.Config) {
	cfg.Clock = processClock{o.clock, &o.skews[id-1], o.clock.Elapsed()}
	if !o.withoutPolicy {
		cfg.TopicDefaults.Retention, cfg.Groups.OffsetsRetention = o.policy.records, o.policy.offsets
		if cfg.Cluster == nil {
			cfg.Remote.Retention = o.policy.backups
		}
	}
	if o.withoutBucket {
		cfg.Remote = nil
	}
}

// settle lets two days pass without a mistake. All alerts must end, and the oracle must be satisfied.
func (o *owner) settle() {
	o.addRestorePoint()
	o.wait(4, 12*time.Hour)
	o.check()
	o.await(func() error {
		if alerts := o.alerts(); alerts != "" {
			return errors.New("an alert outlasts its cause: " + alerts)
		}
		return nil
	})
}

// unsetSetting is part of the alerts for a stored setting that the config lacks.
const unsetSetting = "the config does not set"

func (o *owner) alerts() string {
	var all []string
	for _, l := range o.logs {
		all = append(all, l.Alerts()...)
	}
	if o.withoutPolicy { // these alerts last for as long as the settings are lost
		all = slices.DeleteFunc(all, func(alert string) bool { return strings.Contains(alert, unsetSetting) })
	}
	return strings.Join(all, "\n")
}

// expectAlert fails the test unless an alert has a word. The test continues, to show whether data is lost too.
func (o *owner) expectAlert(word string) {
	o.t.Helper()
	if alerts := o.alerts(); !strings.Contains(alerts, word) {
		o.t.Errorf("no alert has %q: %q", word, alerts)
	}
}

func pick[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// halt stops the machines, gracefully or not.
func (o *owner) halt() { pick(o.rng, o.stop, o.losePower)() }

func (o *owner) setPolicy(p policy) {
	o.halt()
	o.release()
	o.policy, o.withoutPolicy = p, false
	o.start()
}

func (o *owner) newPolicy() {
	o.setPolicy(policy{pick(o.rng, 15*day, 60*day, leat.Forever), pick(o.rng, 15*day, 60*day), pick(o.rng, 12*day, 30*day)})
}

// missingSettings runs without the policy for longer than 7 days, in the end on a new disk.
// The settings stay lost until the next policy.
func (o *owner) missingSettings() {
	o.halt()
	o.withoutPolicy = true
	o.start()
	require.Contains(o.t, strings.Join(o.logs[0].Alerts(), "\n"), unsetSetting)
	o.write()
	o.wait(4, 2*day)
	o.check()
	o.replaceDisk()
}

// replaceDisk starts one machine with an empty directory.
func (o *owner) replaceDisk() {
	o.waitBackup(recoveryBound)
	o.halt()
	pick(o.rng, o.disks...).Wipe()
	o.startAndCatchUp()
}

func (o *owner) startAndCatchUp() {
	o.start()
	for _, l := range o.logs {
		o.await(func() error { return l.Ready(o.t.Context()) })
	}
}

// missingBucket runs without the bucket for some hours. The backup must then continue.
func (o *owner) missingBucket() {
	o.halt()
	o.withoutBucket = true
	o.start()
	o.write()
	o.skip(3, time.Hour)
	o.expectAlert("back")
	o.halt()
	o.withoutBucket = false
	o.start()
	o.replaceDisk()
}

// wrongBy chooses the error of a clock. A small one gives timestamps that the true time also has during the simulation.
// The Log cannot tell those apart, and must assume the younger age.
func (o *owner) wrongBy() time.Duration {
	by := pick(o.rng, 50*day, 5*year, 20*year)
	if by < year {
		o.doubt = max(o.doubt, by)
	}
	return by
}

// clockStep makes the clock of each running machine wrong in turn: that of a standalone Log for half an hour, and
// that of a node for a day.
func (o *owner) clockStep(by time.Duration) {
	period := 10 * time.Minute
	if o.cluster != nil {
		period = 8 * time.Hour
	}
	for i := range o.skews {
		o.skews[i].Store(int64(by))
		for range 3 {
			o.write()
			o.skip(1, period)
		}
		o.expectAlert("clock")
		o.skews[i].Store(0)
		o.skip(1, period)
	}
}

// bootWithWrongClock starts the machines twice while one has a wrong clock, which a time server then corrects.
func (o *owner) bootWithWrongClock(by time.Duration) {
	skew := &o.skews[o.rng.IntN(len(o.skews))]
	for range 2 {
		o.halt()
		skew.Store(int64(by))
		o.start()
		o.write()
		o.skip(2, 6*time.Minute)
	}
	skew.Store(0)
	o.skip(1, time.Minute)
}

// dialWithWrongClock writes through a dialed Log whose clock is wrong from the start, steps in both directions, and
// is then corrected. The machines have the true time, so no timestamp is in doubt.
func (o *owner) dialWithWrongClock() {
	by := pick(o.rng, 50*day, 20*year) * pick[time.Duration](o.rng, 1, -1)
	var skew atomic.Int64
	skew.Store(int64(by))
	l := o.dial(processClock{o.clock, &skew, o.clock.Elapsed()})
	defer func() { require.NoError(o.t, l.Close()) }()
	require.Contains(o.t, strings.Join(l.Alerts(), "\n"), "clock")
	rows, err := l.Table(o.t.Context(), sessions)
	require.NoError(o.t, err)
	for _, d := range []time.Duration{by, -by, by, 0} {
		skew.Store(int64(d))
		o.writeThrough(l) // rejected after a step ahead, which looks like a sleep until the server has told its time
		time.Sleep(time.Second)
		before := o.deposits
		o.writeThrough(l)
		require.Greater(o.t, o.deposits, before, "a client whose clock is wrong by %v cannot write", d)
		o.skip(1, 2*time.Hour)
		_, found, err := rows.Get(o.t.Context(), []byte(o.items[len(o.items)-1].key))
		require.NoError(o.t, err)
		require.True(o.t, found, "a new row has expired for a client whose clock is wrong by %v", d)
	}
}

func (o *owner) downtime() {
	o.halt()
	o.clock.Advance(pick(o.rng, 5*day, 45*day))
	o.start()
}

// staleDirectory reverts one machine's disk to a copy. A node must rebuild it. A standalone Log must reject it, and
// restore an empty directory.
func (o *owner) staleDirectory() {
	disk := pick(o.rng, o.disks...)
	stale := disk.Save()
	for range 4 {
		o.write()
		o.skip(1, time.Hour)
	}
	o.waitBackup(recoveryBound)
	o.halt()
	disk.Restore(stale)
	if o.cluster == nil {
		o.expectFenced(disk)
		disk.Wipe()
	}
	o.startAndCatchUp()
}

// copiedDirectory opens a copy of the directory with the same settings, while the original runs.
func (o *owner) copiedDirectory() {
	clone := faultdisk.New(o.seed)
	clone.Restore(o.disks[0].Save())
	o.write()
	o.waitBackup(recoveryBound)
	o.expectFenced(clone)
}

func (o *owner) expectFenced(disk *faultdisk.Disk) {
	cfg := leat.Config{Dir: "/leat", Remote: &leat.RemoteConfig{Bucket: o.bucket.Client()}}
	seam.Of(&cfg).FS = disk.FS()
	o.settings(1, &cfg)
	l, err := leat.Open(o.t.Context(), cfg)
	if err == nil {
		err = l.Close()
	}
	require.Nil(o.t, l, "a stale directory has opened")
	require.ErrorIs(o.t, err, leat.ErrFenced)
}

func (o *owner) objects(prefix string) (names []string) {
	for name, err := range o.bucket.List(o.t.Context(), prefix) {
		require.NoError(o.t, err)
		names = append(names, name)
	}
	require.NotEmpty(o.t, names, prefix)
	return names
}

// awaitVerification lets the time pass in which the writer verifies its whole backup.
func (o *owner) awaitVerification() {
	o.skip(2, time.Hour)
	time.Sleep(recoveryBound) // unreadable objects are retried
	o.skip(1, time.Hour)
}

// expectRepair checks that a Log without writes makes its newest state restorable again. Earlier states may be lost.
func (o *owner) expectRepair() {
	o.points = nil
	o.awaitVerification()
	o.waitBackup(recoveryBound)
	o.checkRestore(restorePoint{deposits: o.deposits})
}

// lostObjects has a lifecycle rule delete all objects of one kind, for each kind.
func (o *owner) lostObjects() {
	for _, prefix := range []string{"files/", "snapshots/", "log/"} {
		for _, name := range o.objects(prefix) {
			require.NoError(o.t, o.bucket.Delete(o.t.Context(), name))
		}
		o.expectRepair()
	}
}

// archivedObjects has a lifecycle rule archive the files, which stay listed but cannot be read.
func (o *owner) archivedObjects() {
	archived := o.objects("files/")
	o.setFault(func(_ context.Context, r leattest.BucketRequest) error {
		if r.Op == faultbucket.Read && slices.Contains(archived, r.Name) {
			return errors.New("the object is archived")
		}
		return nil
	})
	o.expectRepair()
	o.setFault(nil)
}

// lostSegment deletes the only copy of tiered records. After the alert, the owner recovers the object's last version.
func (o *owner) lostSegment() {
	ctx, name := o.t.Context(), slices.Max(o.objects("segments/"))
	r, err := o.bucket.Read(ctx, name, 0, -1)
	require.NoError(o.t, err)
	data, err := io.ReadAll(r)
	require.NoError(o.t, errors.Join(err, r.Close(), o.bucket.Delete(ctx, name)))
	o.awaitVerification()
	o.expectAlert(name)
	require.NoError(o.t, o.bucket.Create(ctx, name, bytes.NewReader(data), int64(len(data))))
	o.awaitVerification()
}

// checkBucketShrunk returns an error if the bucket has more than the newest state, which has no tiered record.
func (o *owner) checkBucketShrunk() error {
	for prefix, limit := range map[string]int{"segments/": 0, "snapshots/": 1, "files/": idleFiles} {
		if n, _ := o.bucket.Size(prefix); n > limit {
			return fmt.Errorf("the bucket has %d objects in %s, more than %d", n, prefix, limit)
		}
	}
	return nil
}
