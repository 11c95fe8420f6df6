package statelog

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// quiet is for how long what Repeated is told must not happen to be over.
const quiet = time.Minute

// Log knows what is wrong now, and tells a logger. All methods may be called concurrently.
type Log struct {
	logger *slog.Logger
	clock  base.Clock

	mu  sync.Mutex
	now map[any]*state // by key
}

// state is something that is wrong.
type state struct {
	msg         string
	args        []any
	reason      string
	since, last time.Time
	times       int
}

// New returns a Log for which nothing is wrong yet.
func New(logger *slog.Logger, clock base.Clock) *Log {
	return &Log{logger: logger, clock: clock, now: make(map[any]*state)}
}

// Logger returns the logger that is told.
func (l *Log) Logger() *slog.Logger { return l.logger }

// Begin says that something is wrong, or still is. It is logged the first time, and when the
// reason is another than before; err may differ each time. Keys are comparable, and as few as the
// things that can be wrong.
func (l *Log) Begin(level slog.Level, key any, reason string, err error, msg string, args ...any) {
	at := l.clock.Now()
	l.mu.Lock()
	s := l.now[key]
	tell := s == nil || s.reason != reason
	if s == nil {
		s = &state{msg: msg, args: args, since: at}
		l.now[key] = s
	}
	s.reason, s.last = reason, at
	s.times++
	l.mu.Unlock()
	if tell {
		l.logger.Log(context.Background(), level, msg, append(args[:len(args):len(args)], "err", err)...)
	}
}

// End says that it is not wrong, or not any more, which is logged.
func (l *Log) End(key any) { l.end(key, l.clock.Now()) }

func (l *Log) end(key any, at time.Time) {
	l.mu.Lock()
	s := l.now[key]
	delete(l.now, key)
	l.mu.Unlock()
	if s != nil {
		l.logger.Info("no longer: "+s.msg, append(s.args[:len(s.args):len(s.args)],
			"lasted", at.Sub(s.since).Round(time.Millisecond), "times", s.times)...)
	}
}

// Repeated is Begin for what has no end that anybody would notice. It is over when it has not
// happened for a minute, and that is logged when it happens again.
func (l *Log) Repeated(level slog.Level, key any, err error, msg string, args ...any) {
	l.mu.Lock()
	s := l.now[key]
	var last time.Time
	over := s != nil && l.clock.Now().Sub(s.last) >= quiet
	if over {
		last = s.last
	}
	l.mu.Unlock()
	if over {
		l.end(key, last)
	}
	l.Begin(level, key, "", err, msg, args...)
}
