package leat

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// Schedule produces a record at each of its ticks. Exactly one of Every and Cron must be set.
type Schedule struct {
	// Name identifies the schedule in its Log or cluster: 1 to 249 bytes of UTF-8, without control characters.
	Name string
	// Every is the interval between ticks, at least 1 s. The ticks are its multiples since the Unix epoch.
	Every time.Duration
	// Cron has the five fields of a crontab, such as "30 2 * * mon-fri", or is a name such as "@daily". If both
	// day fields are restricted, either one matches, and neither may start with "*/". The days L, L-2, 15W and LW and the
	// weekdays 5L and 1#2 are also accepted. A month without such a day has no tick.
	//
	// At a change of daylight saving time, a skipped tick happens at the change, and a repeated one only the first
	// time. An expression whose hour is exactly * keeps its pace instead.
	Cron string
	// TimeZone is that of Cron, such as "Europe/Berlin". Default UTC. Every node needs it in the system's database or
	// in the package time/tzdata.
	TimeZone string
	// CatchUp produces all the ticks that were missed, as during downtime. By default only the latest is produced,
	// and [Record.MissedSince] tells for which ticks it stands.
	CatchUp bool
	// Topic, Key, Value and Headers make up the record, with at most 64 KiB. It also gets [ScheduleHeader] and [TickHeader].
	Topic      string
	Key, Value []byte
	Headers    []Header
}

// The headers of a schedule's records.
const (
	// ScheduleHeader is the schedule's name.
	ScheduleHeader = "leat-schedule"
	// TickHeader is the nominal time of the tick, in Unix milliseconds as a decimal integer; see [Record.Tick].
	TickHeader = "leat-tick"
	// MissedSinceHeader is the time of the first missed tick, in the same format; see [Record.MissedSince].
	MissedSinceHeader = "leat-missed-since"
)

// Tick returns the nominal time of a record that a [Schedule] has produced, and otherwise the zero time. The record's
// Timestamp is when it was produced, which may be much later.
func (r Record) Tick() (tick time.Time) { return r.timeHeader(TickHeader) }

// MissedSince returns the first of the missed ticks for which the record of a [Schedule] stands: the ticks from then until
// [Record.Tick] have no records of their own. It returns the zero time if no tick was missed.
func (r Record) MissedSince() time.Time { return r.timeHeader(MissedSinceHeader) }

// timeHeader returns the time in the last valid header with a key, or the zero time.
func (r Record) timeHeader(key string) (t time.Time) {
	for _, h := range r.Headers {
		if h.Key != key {
			continue
		}
		if ms, err := strconv.ParseInt(string(h.Value), 10, 64); err == nil {
			t = time.UnixMilli(ms)
		}
	}
	return t
}

// ErrUnknownSchedule is returned by [Log.DeleteSchedule].
var ErrUnknownSchedule = schedule.ErrUnknownSchedule

// SetSchedule creates or changes a schedule, and blocks until that is durable. Setting it again unchanged does nothing,
// so every process may declare it at startup. The first tick is the next one after the call. Changed ticks apply from then
// on too. Ticks that were already due keep their times.
//
// The Log then produces each tick's record exactly once, until [Log.DeleteSchedule], also after a restart. In a cluster, one
// node does so, by its clock. The topic must exist, unless this call creates it by [Config.AutoCreateTopics]. A Log has up to 10,000 schedules,
// in the internal table __leat_schedules.
//
// SetSchedule returns a [*ConfigError], an [*InvalidNameError], or an error of [Log.Update] for the record.
func (l *Log) SetSchedule(ctx context.Context, s Schedule) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	_, err := in.operator.OperateQueue(ctx, &queueapi.Request{Op: queueapi.SetSchedule, Schedule: queueapi.Schedule(s)})
	return public(err)
}

// DeleteSchedule deletes a schedule, and blocks until that is durable. The records that it has produced stay. It returns
// [ErrUnknownSchedule] or an error of [Log.Update].
func (l *Log) DeleteSchedule(ctx context.Context, name string) error {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return err
	}
	defer in.end()
	_, err := in.operator.OperateQueue(ctx, &queueapi.Request{Op: queueapi.DeleteSchedule, Schedule: queueapi.Schedule{Name: name}})
	return public(err)
}

// ScheduleInfo describes a schedule.
type ScheduleInfo struct {
	Schedule
	// Last is the tick that was produced last, or zero. Next is the next one; it is in the past while the schedule is behind.
	Last, Next time.Time
	// Err is why the schedule produces no ticks, or nil. In a cluster, it may only say that Next is overdue by 30 seconds.
	Err error
}

// Schedules returns all schedules, sorted by name. Its errors are those of [Table.Scan].
func (l *Log) Schedules(ctx context.Context) (all []ScheduleInfo, err error) {
	in := instanceOf(l)
	if err := in.begin(ctx); err != nil {
		return nil, err
	}
	defer in.end()
	for after, more := "", true; more; more = after != "" {
		page, err := in.operator.OperateQueue(ctx, &queueapi.Request{Op: queueapi.ListSchedules, Page: after})
		after = page.Next
		if err != nil {
			return nil, public(err)
		}
		for _, s := range page.Schedules {
			info := ScheduleInfo{Schedule: Schedule(s.Schedule), Last: base.FromUnixMillis(s.Last), Next: base.FromUnixMillis(s.Next)}
			if s.Error != "" {
				info.Err = errors.New(s.Error)
			}
			all = append(all, info)
		}
	}
	return all, nil
}
