package schedule

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/base/statelog"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// The headers of a tick's record. The root package repeats and documents them.
const (
	NameHeader        = "leat-schedule"
	TickHeader        = "leat-tick"
	MissedSinceHeader = "leat-missed-since"
)

const (
	schedulesMax = 10_000
	nameBytesMax = 249
	// recordBytesMax limits a schedule's key, value and headers, which each tick writes to its row again.
	recordBytesMax = 64 << 10
	// overdueMillis is the delay from which any node reports a schedule. Only the one that runs it knows its errors.
	overdueMillis = 30_000
	// pageBytes is the size of the rows at which a page ends.
	pageBytes = 1 << 20
)

// countKey is the key of the row with the number of schedules, in decimal. No schedule has an empty name.
var countKey = []byte{}

// ErrUnknownSchedule is returned for a schedule that does not exist.
var ErrUnknownSchedule = errors.New("leat: unknown schedule")

// Options configure a Service. All fields are required.
type Options struct {
	Topics  *catalog.Admin
	Tables  *table.Set
	Updates *update.Runner
	Access  *access.Book
	Configs engine.Configs
	Members engine.Members
	Leads   func(engine.Partition) bool
	Calls   *calls.Gate
	Labels  *goroutine.Labels
	Clock   base.Clock
	Guard   *clockguard.Guard
	Logger  *slog.Logger
}

// Service stores and runs the schedules of a Log. It is safe for concurrent use. The caller registers each call of Set,
// Delete and List with the Log.
type Service struct {
	o      Options
	faults *statelog.Log
	steady func() time.Time
	ticks  atomic.Int64

	mu      sync.Mutex
	failing map[string]error // by name, or "" for the table
}

// New returns a Service, which produces nothing before Run.
func New(o Options) *Service {
	return &Service{o: o, steady: base.Steady(o.Clock), faults: statelog.New(o.Logger, o.Clock), failing: make(map[string]error)}
}

// Set creates or changes a schedule. The caller has authorized its topic, and authorize is for the previous one.
// The access.Actor of ctx becomes its owner, whose ACLs and quota apply to each tick.
func (s *Service) Set(ctx context.Context, def *queueapi.Schedule, authorize queueapi.Authorize) error {
	if err := s.validate(def); err != nil {
		return err
	}
	rejected := errors.New("not committed")
	err := s.o.Updates.Update(ctx, func(tx *update.Tx) error {
		return cmp.Or(produceTicks(tx, def, []int64{s.now()}, s.now()), rejected) // the largest record that a tick can have
	})
	if !errors.Is(err, rejected) { // the topic does not accept the record
		return err
	}
	t, err := s.table(ctx, true)
	if err != nil {
		return err
	}
	var changed bool
	err = s.o.Updates.Update(ctx, func(tx *update.Tx) error {
		r, exists, err := s.replace(tx, t, def.Name, authorize)
		if err == nil && !exists {
			err = count(ctx, tx, t, +1)
		}
		if err != nil {
			return err
		}
		old := r.encode()
		if r.Every != def.Every || r.Cron != def.Cron || r.TimeZone != def.TimeZone {
			r.endTiming(s.now())
		}
		r.Version, r.Schedule, r.Owner = rowVersion, *def, access.ActorOf(ctx)
		changed = !bytes.Equal(r.encode(), old)
		if !changed {
			return nil
		}
		r.Revision = rand.Int64()
		return tx.PutInternal(t, []byte(def.Name), r.encode())
	})
	if err == nil && changed {
		s.o.Logger.Info("schedule set", "schedule", def.Name, "topic", def.Topic)
	}
	return err
}

func (s *Service) validate(def *queueapi.Schedule) error {
	size := len(def.Key) + len(def.Value)
	for _, h := range def.Headers {
		size += len(h.Key) + len(h.Value) + 1
		if !utf8.ValidString(h.Key) {
			return &engine.ConfigError{Property: "Schedule.Headers", Value: base.QuoteShort(h.Key), Rule: "must have keys in UTF-8"}
		}
	}
	next, err := timingOf(def)
	switch name := def.Name; {
	case name == "" || len(name) > nameBytesMax || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl):
		return &engine.InvalidNameError{Kind: "schedule", Name: name, Rule: fmt.Sprintf("must be 1 to %d bytes of UTF-8, without control characters", nameBytesMax)}
	case size > recordBytesMax:
		return &engine.ConfigError{Property: "Schedule.Value", Value: fmt.Sprint(size, " bytes"), Rule: fmt.Sprintf("must have at most %d bytes with the key and headers", recordBytesMax)}
	case err == nil && next(s.now()) == never:
		return &engine.ConfigError{Property: "Schedule.Cron", Value: def.Cron, Rule: "must match a date"}
	}
	return err
}

// replace reads the row of a schedule that the client may change. A missing or malformed one is returned as a new row.
func (s *Service) replace(tx *update.Tx, t *table.Table, name string, authorize queueapi.Authorize) (old *row, exists bool, err error) {
	stored, exists, err := tx.GetRow(t, []byte(name), false)
	if old, malformed := decodeRow(stored.Key, stored.Value); exists && malformed == nil {
		return old, true, authorize(nil, []string{old.Topic})
	}
	return &row{Last: -1}, exists, err
}

// count adds to the number of schedules.
func count(ctx context.Context, tx *update.Tx, t *table.Table, added int) error {
	stored, known, err := tx.GetRow(t, countKey, false)
	if err != nil {
		return err
	}
	n, _ := strconv.Atoi(string(stored.Value)) // 0 without a row
	if !known {
		// This is the first schedule, or Delete has removed the row. The scan is not part of tx, or it would conflict with each tick.
		for _, err := range t.Scan(ctx, storetype.KeyRange{From: []byte{0}}, table.Current) {
			if err != nil {
				return err
			}
			n++
		}
	}
	if added > 0 && n+added > schedulesMax {
		return &engine.ConfigError{Property: "Schedule.Name", Rule: fmt.Sprintf("must be that of an existing schedule: the limit of %d is reached", schedulesMax)}
	}
	return tx.PutInternal(t, countKey, strconv.AppendInt(nil, int64(max(0, n+added)), 10))
}

// Delete deletes a schedule.
func (s *Service) Delete(ctx context.Context, name string, authorize queueapi.Authorize) error {
	unknown := fmt.Errorf("%w %s", ErrUnknownSchedule, base.QuoteShort(name))
	t, err := s.table(ctx, false)
	if t == nil || name == "" {
		return cmp.Or(err, unknown)
	}
	deleteWith := func(updateCount func(*update.Tx) error) error {
		return s.o.Updates.Update(ctx, func(tx *update.Tx) error {
			if _, exists, err := s.replace(tx, t, name, authorize); err != nil || !exists {
				return cmp.Or(err, unknown)
			}
			return cmp.Or(updateCount(tx), tx.PutInternal(t, []byte(name), nil))
		})
	}
	err = deleteWith(func(tx *update.Tx) error { return count(ctx, tx, t, -1) })
	if errors.Is(err, storetype.ErrDiskFull) { // a full disk accepts only tombstones
		err = deleteWith(func(tx *update.Tx) error { return tx.PutInternal(t, countKey, nil) })
	}
	if err == nil {
		s.o.Logger.Info("schedule deleted", "schedule", name)
	}
	return err
}

// List returns a page of the schedules after a name, in order. next is "" after the last page.
func (s *Service) List(ctx context.Context, after string) (page []queueapi.ScheduleInfo, next string, err error) {
	t, err := s.table(ctx, false)
	if t == nil {
		return nil, "", err
	}
	size := 0
	for stored, err := range t.Scan(ctx, storetype.KeyRange{From: append([]byte(after), 0)}, table.Current) {
		if err != nil {
			return nil, "", err
		} else if size >= pageBytes {
			return page, page[len(page)-1].Name, nil
		}
		page, size = append(page, s.describe(&stored)), size+len(stored.Value)
	}
	return page, "", nil
}

func (s *Service) describe(stored *engine.Record) queueapi.ScheduleInfo {
	info := queueapi.ScheduleInfo{Schedule: queueapi.Schedule{Name: string(stored.Key)}, Last: -1, Next: -1}
	r, next, err := s.load(stored)
	if now := s.now(); err == nil {
		info.Schedule, info.Last, info.Next = r.Schedule, r.Last, r.due(next, now)
		_, err = s.topicOf(r)
		err = cmp.Or(err, checkClock(r, now))
	} else if r != nil {
		info.Schedule, info.Last = r.Schedule, r.Last
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err = cmp.Or(err, s.failing[info.Name]); err != nil {
		info.Error = err.Error()
	} else if s.now()-info.Next > overdueMillis {
		info.Error = "the next tick is overdue: the schedule is catching up, or the cluster's alerts have the reason"
	}
	return info
}

// topicOf returns a schedule's topic, if its owner may write to it. A tick must not create it, because nobody has authorized that.
func (s *Service) topicOf(r *row) (*catalog.Topic, error) {
	if err := s.o.Access.AuthorizeWrite(r.Owner, r.Topic); err != nil {
		return nil, fmt.Errorf("%w; allow that, or set the schedule as another user", err)
	}
	if t := s.o.Topics.Catalog.Topic(r.Topic); t != nil {
		return t, nil
	}
	return nil, engine.WithTopic(r.Topic, engine.ErrUnknownTopic)
}

// load decodes a row. If only its timing is invalid on this node, it returns the row too.
func (s *Service) load(stored *engine.Record) (r *row, next timing, err error) {
	r, err = decodeRow(stored.Key, stored.Value)
	if err == nil {
		next, err = r.timing(s.now())
	}
	return r, next, err
}

// table returns the table of schedules, or nil if it does not exist and create is false.
func (s *Service) table(ctx context.Context, create bool) (*table.Table, error) {
	topics := s.o.Topics
	if t := topics.Catalog.Topic(engine.SchedulesTopic); t == nil || !t.OwnedByLog() {
		if err := s.o.Configs.RefreshConfigs(ctx); err != nil { // this node may lag
			return nil, engine.MapError(err)
		}
	}
	if t := topics.Catalog.Topic(engine.SchedulesTopic); t != nil && !t.OwnedByLog() {
		if !create {
			return nil, nil
		} else if err := s.vacate(ctx, t); err != nil && !t.Deleted() {
			return nil, err
		}
	}
	topic, err := topics.Internal(ctx, engine.SchedulesTopic, 1, create)
	if topic == nil || err != nil {
		return nil, err
	}
	return s.o.Tables.Open(ctx, topic)
}

// vacate deletes a user's topic that has the table's name, if it has never had a record. Records must neither be lost
// nor be taken for schedules.
func (s *Service) vacate(ctx context.Context, t *catalog.Topic) error {
	for _, p := range t.Partitions() {
		if _, end, err := p.LeaderBounds(ctx); err != nil {
			return err
		} else if end > 0 {
			return &engine.InvalidNameError{Kind: "topic", Name: t.Name, Rule: "is reserved for schedules, but has a user's records; copy them, then delete the topic"}
		}
	}
	return s.o.Topics.Delete(ctx, t)
}

func (s *Service) now() int64 { return s.o.Clock.Now().UnixMilli() }

// produceTicks adds the records of ticks. missedSince is the first of the missed ticks for which they stand, or never.
func produceTicks(tx *update.Tx, def *queueapi.Schedule, ticks []int64, missedSince int64) error {
	return tx.Produce(len(ticks), func(i int) *engine.Record {
		headers := append(slices.Clip(def.Headers),
			recordbatch.RecordHeader{Key: NameHeader, Value: []byte(def.Name)},
			recordbatch.RecordHeader{Key: TickHeader, Value: strconv.AppendInt(nil, ticks[i], 10)})
		if missedSince != never {
			headers = append(headers, recordbatch.RecordHeader{Key: MissedSinceHeader, Value: strconv.AppendInt(nil, missedSince, 10)})
		}
		return &engine.Record{Topic: def.Topic, Key: def.Key, Value: def.Value, Headers: headers}
	})
}
