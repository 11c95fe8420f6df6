package queue

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// ticks returns the ticks of a schedule in the topic "t", as their distance from a time.
func (x *queueTest) ticks(name string, from time.Time) (all []time.Duration) {
	x.Helper()
	c, err := x.l.NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
	require.NoError(x, err)
	defer func() { require.NoError(x, c.Close()) }()
	for r, err := range c.RecordsToEnd(x.ctx) {
		require.NoError(x, err)
		if slices.ContainsFunc(r.Headers, func(h leat.Header) bool { return h.Key == leat.ScheduleHeader && string(h.Value) == name }) {
			all = append(all, r.Tick().Sub(from))
		}
	}
	return all
}

func minutes(ns ...int) (all []time.Duration) {
	for _, n := range ns {
		all = append(all, time.Duration(n)*time.Minute)
	}
	return all
}

func TestScheduleProducesEachTickOnce(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		s := leat.Schedule{Name: "s", Cron: "* * * * *", TimeZone: "Europe/Berlin", Topic: "t", Value: []byte("v"), Headers: []leat.Header{{Key: "h"}}}
		start := time.Now().Truncate(time.Minute)
		until := func(minute int) {
			time.Sleep(time.Until(start.Add(time.Duration(minute)*time.Minute + 45*time.Second)))
		}
		for minute := range 4 {
			require.NoError(x, x.l.SetSchedule(x.ctx, s))
			require.NoError(x, x.otherLog().SetSchedule(x.ctx, s))
			if until(minute); minute == 1 {
				x.crash()
			}
		}
		all, err := x.otherLog().Schedules(x.ctx)
		require.NoError(x, err)
		require.Equal(x, []leat.ScheduleInfo{{Schedule: s, Last: time.UnixMilli(start.Add(3 * time.Minute).UnixMilli()), Next: time.UnixMilli(start.Add(4 * time.Minute).UnixMilli())}}, all)

		s.Cron = "*/3 * * * *"
		require.NoError(x, x.l.SetSchedule(x.ctx, s))
		until(7)
		require.NoError(x, x.otherLog().DeleteSchedule(x.ctx, "s"))
		require.ErrorIs(x, x.l.DeleteSchedule(x.ctx, "s"), leat.ErrUnknownSchedule)
		until(10)
		require.Equal(x, minutes(1, 2, 3, 6), x.ticks("s", start))
	})
}

// The table is created in a shard that has a leader, and no fault causes another election.
func TestFirstScheduleTicksWithoutElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fixture.NewCluster(t, 3)
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond}) // the topic is known before its partition exists
		x := &queueTest{T: t, ctx: t.Context(), l: c.Node(1)}
		fixture.CreateTopic(t, x.l, "t", leat.TopicConfig{})
		start := time.Now().Truncate(time.Second).Add(5 * time.Second)
		time.Sleep(time.Until(start))
		require.NoError(t, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Every: time.Second, Topic: "t"}))
		time.Sleep(time.Until(start.Add(2500 * time.Millisecond)))
		require.Equal(t, []time.Duration{time.Second, 2 * time.Second}, x.ticks("s", start))
	})
}

func TestScheduleAfterDowntime(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start := time.Now()
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "latest", Every: time.Minute, Topic: "t"}))
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "all", Every: time.Minute, Topic: "t", CatchUp: true, Value: make([]byte, 60_000)}))
		time.Sleep(90 * time.Second)
		require.NoError(x, fixture.Close(x.l))
		time.Sleep(100 * time.Minute)
		var logs fixture.LogBuffer
		x.change = func(c *leat.Config) { c.Logger = slog.New(slog.NewTextHandler(&logs, nil)) }
		x.open()
		time.Sleep(time.Minute)
		require.Equal(x, minutes(1, 101, 102), x.ticks("latest", start))
		var missed []time.Duration
		for r, err := range fixture.NewConsumer(x, x.l, leat.Assign("t"), leat.StartAt(leat.Earliest)).RecordsToEnd(x.ctx) {
			require.NoError(x, err)
			if !r.MissedSince().IsZero() {
				missed = append(missed, r.MissedSince().Sub(start), r.Tick().Sub(start))
			}
		}
		require.Equal(x, minutes(2, 101), missed)
		require.Regexp(x, `level=WARN msg="schedule missed ticks.* schedule=latest since=\S+T00:02:00`, logs.String())
		all := x.ticks("all", start)
		require.Len(x, all, 102)
		for i, tick := range all {
			require.Equal(x, time.Duration(i+1)*time.Minute, tick)
		}
		require.EqualValues(x, 103, fixture.Server(x.l).Metrics().Queues.Ticks)
	})
}

func TestScheduleFollowsTheClockOfATest(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start := time.Now()
		clock := leattest.NewClock(start)
		x.change = func(c *leat.Config) { c.Clock = clock }
		x.restart()
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Cron: "@daily", Topic: "t"}))
		w := x.worker("q", "t")
		for day := range 3 {
			clock.Advance(24 * time.Hour)
			j := x.take(w, "")[0]
			require.WithinDuration(x, start.AddDate(0, 0, day+1), j.Tick(), 0)
			require.NoError(x, w.Finish(x.ctx, nil, j))
		}
	})
}

func TestScheduleCatchesUpOnlyWithAConfirmedStep(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start := time.Now()
		clock := leattest.NewClock(start)
		x.change = func(c *leat.Config) { c.Clock = clock }
		x.restart()
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Every: 30 * time.Minute, Topic: "t", CatchUp: true}))
		halfHourAfter := func(step time.Duration) []time.Duration {
			time.Sleep(time.Second)
			clock.Jump(step)
			for range 3 {
				clock.Advance(10 * time.Minute)
				time.Sleep(time.Second)
			}
			return x.ticks("s", start)
		}
		require.Equal(x, minutes(30), halfHourAfter(48*time.Hour))
		require.Equal(x, minutes(30, 60), halfHourAfter(-48*time.Hour))
		halfHourAfter(48 * time.Hour)
		halfHourAfter(0)
		require.Len(x, halfHourAfter(0), 96+5)
	})
}

func TestScheduleCatchesUpOnlyWithConfirmedYearsOfDowntime(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		const year = 365 * fixture.Day
		start := time.Now()
		clock := leattest.NewClock(start)
		x.change = func(c *leat.Config) { c.Clock = clock }
		x.restart()
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Cron: "@monthly", Topic: "t", CatchUp: true}))
		after := func(d time.Duration) int {
			time.Sleep(time.Second)
			clock.Advance(d)
			time.Sleep(time.Second)
			return len(x.ticks("s", start))
		}
		boot := func(later time.Duration) {
			require.NoError(x, fixture.Close(x.l))
			clock.Jump(later)
			x.open()
		}
		boot(year)
		require.Zero(x, after(10*time.Minute))
		require.Contains(x, fmt.Sprint(fixture.Server(x.l).Alerts()), "until the clock is confirmed")
		clock.Jump(-year)
		require.Equal(x, 1, after(35*fixture.Day))
		boot(year)
		require.Equal(x, 13, after(time.Hour))
		boot(30 * fixture.Day)
		require.Equal(x, 14, after(0))
		require.Empty(x, fixture.Server(x.l).Alerts())
	})
}

func TestScheduleDoesNotCatchUpFromAnUnsetClock(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start := time.Unix(30, 0)
		clock := leattest.NewClock(start)
		x.change = func(c *leat.Config) { c.Clock = clock }
		x.restart()
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Cron: "@daily", Topic: "t", CatchUp: true}))
		after := func(d time.Duration) int {
			time.Sleep(time.Second)
			clock.Advance(d)
			time.Sleep(time.Second)
			return len(x.ticks("s", start))
		}
		require.Zero(x, after(time.Minute))
		clock.Jump(50 * 365 * fixture.Day)
		require.Equal(x, 1, after(2*time.Minute))
		require.Equal(x, 4, after(3*fixture.Day))
	})
}

func TestFailingScheduleDelaysNoOther(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.change = func(c *leat.Config) { c.AutoCreateTopics = true }
		x.restart()
		start := time.Now()
		fixture.CreateTopic(x.T, x.l, "u", leat.TopicConfig{})
		for _, topic := range []string{"t", "u"} {
			require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: topic, Every: time.Minute, Topic: topic}))
		}
		require.NoError(x, x.l.DeleteTopic(x.ctx, "t"))
		time.Sleep(3*time.Minute + time.Second)
		all, err := x.l.Schedules(x.ctx)
		require.NoError(x, err)
		require.ErrorContains(x, all[0].Err, "unknown topic")
		require.NoError(x, all[1].Err)
		require.EqualValues(x, 3, x.end("u"))
		require.EqualValues(x, 1, fixture.Server(x.l).Metrics().Queues.FailingSchedules)

		fixture.CreateTopic(x.T, x.l, "t", leat.TopicConfig{})
		time.Sleep(time.Minute)
		require.Equal(x, minutes(3, 4), x.ticks("t", start))
		require.Zero(x, fixture.Server(x.l).Metrics().Queues.FailingSchedules)
	})
}

func TestEveryNodeReportsFailingSchedule(t *testing.T) {
	onBothEngines(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Every: 5 * time.Second, Topic: "t", Value: make([]byte, 5000)}))
		require.NoError(x, x.l.AlterTopic(x.ctx, "t", func(c *leat.TopicConfig) { c.MaxMessageBytes = 1000 }))
		time.Sleep(40 * time.Second)
		for _, l := range []*leat.Log{x.l, x.otherLog()} {
			all, err := l.Schedules(x.ctx)
			require.NoError(x, err)
			require.Error(x, all[0].Err)
		}
	})
}

func TestInvalidScheduleStoresNothing(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for want, s := range map[string]leat.Schedule{
			"if and only if": {Every: time.Hour, Cron: "@daily"},
			"from 1s":        {Every: time.Millisecond},
			"five fields":    {Cron: "61 * * * *"},
			"match a date":   {Cron: "0 0 30 2 *"},
			"disagree":       {Cron: "0 0 */2 * 1"},
			"set TimeZone":   {Cron: "TZ=UTC @daily"},
			"time/tzdata":    {Cron: "@daily", TimeZone: "Mars/Base"},
			"on all nodes":   {Cron: "@daily", TimeZone: "Local"},
			"control":        {Name: "\n", Every: time.Hour},
			"unknown topic":  {Every: time.Hour, Topic: "missing"},
			"65536 bytes":    {Every: time.Hour, Value: make([]byte, 65537)},
			"internal topic": {Every: time.Hour, Topic: "__leat_schedules"},
		} {
			s.Name, s.Topic = cmp.Or(s.Name, "s"), cmp.Or(s.Topic, "t")
			require.ErrorContains(x, x.l.SetSchedule(x.ctx, s), want)
		}
		topics, err := x.l.Topics(x.ctx)
		require.NoError(x, err)
		require.Len(x, topics, 1)
		require.Zero(x, x.end("t"))
	})
}

func TestChangedScheduleKeepsItsBacklog(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start, s := time.Now(), leat.Schedule{Name: "s", Every: time.Minute, CatchUp: true, Topic: "t"}
		require.NoError(x, errors.Join(x.l.SetSchedule(x.ctx, s), x.l.DeleteTopic(x.ctx, "t")))
		time.Sleep(3*time.Minute + time.Second)
		fixture.CreateTopic(x.T, x.l, "t", leat.TopicConfig{})
		s.Every, s.Cron = 0, "* * * * *"
		require.NoError(x, x.l.SetSchedule(x.ctx, s))
		x.settle()
		require.Equal(x, minutes(1, 2, 3), x.ticks("s", start))
		for _, alter := range []func(*leat.TopicConfig){func(c *leat.TopicConfig) { c.RowTTL = time.Minute }, func(c *leat.TopicConfig) { c.Table = false }} {
			require.ErrorContains(x, x.l.AlterTopic(x.ctx, "__leat_schedules", alter), "stores the schedules")
		}
	})
}

// The missing topic keeps the schedule behind, as if the change came before the Log's own catching up.
func TestOverdueTicksKeepTheirTimes(t *testing.T) {
	for catchUp, want := range map[bool][]time.Duration{true: minutes(2, 4, 6, 9), false: minutes(4, 6, 9)} {
		inQueueTest(t, nil, func(x *queueTest) {
			start, s := time.Now(), leat.Schedule{Name: "s", Every: 2 * time.Minute, CatchUp: catchUp, Topic: "t"}
			require.NoError(x, errors.Join(x.l.SetSchedule(x.ctx, s), x.l.DeleteTopic(x.ctx, "t")))
			time.Sleep(5*time.Minute + time.Second)
			fixture.CreateTopic(x.T, x.l, "t", leat.TopicConfig{})
			s.Every = 3 * time.Minute
			require.NoError(x, x.l.SetSchedule(x.ctx, s))
			time.Sleep(5 * time.Minute)
			require.Equal(x, want, x.ticks("s", start))
		})
	}
}

func TestSchedulesSpanPages(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		for i := range 30 {
			require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: fmt.Sprint(i), Every: time.Hour, Topic: "t", Value: make([]byte, 60_000)}))
		}
		all, err := x.l.Schedules(x.ctx)
		require.NoError(x, err)
		require.Len(x, all, 30)
	})
}
