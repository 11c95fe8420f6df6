package multiraft

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
	_ "github.com/leatlog/leat/internal/base/stdlog" // restores the standard logger
)

// dragonboat's loggers are process-wide, and their factory can be set only once. Each message
// therefore goes to the loggers of all open Nodes. This is the only state in this package that
// Nodes share.
var raftLoggers loggers

type loggers struct {
	install sync.Once
	mu      sync.Mutex
	open    atomic.Pointer[[]*statelog.Log] // copy-on-write
}

// add routes dragonboat's messages to a Node's logger until remove is called.
func (l *loggers) add(to *slog.Logger) {
	l.install.Do(func() {
		// A program that uses dragonboat itself may already have set the factory, and there is no
		// way to check. In that case the messages go to the program's loggers.
		defer func() { _ = recover() }()
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return &raftLogger{all: l, pkg: pkg} })
	})
	told := statelog.New(to, base.SystemClock{})
	l.change(func(open []*statelog.Log) []*statelog.Log { return append(open, told) })
}

func (l *loggers) remove(from *slog.Logger) {
	l.change(func(open []*statelog.Log) []*statelog.Log {
		if i := slices.IndexFunc(open, func(t *statelog.Log) bool { return t.Logger() == from }); i >= 0 {
			open = slices.Delete(open, i, i+1)
		}
		return open
	})
}

func (l *loggers) change(f func([]*statelog.Log) []*statelog.Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var open []*statelog.Log
	if p := l.open.Load(); p != nil {
		open = slices.Clone(*p)
	}
	open = f(open)
	l.open.Store(&open)
}

// raftLogger implements a dragonboat logger. It logs dragonboat's errors as warnings, suppressing
// repeats, and everything else at debug level. Errors of dragonboat's transport are also debug
// messages, because Transport already logs unreachable peers, with their node ids.
type raftLogger struct {
	all *loggers
	pkg string
}

var _ logger.ILogger = (*raftLogger)(nil)

// transportPkg is the logger name of dragonboat's transport.
const transportPkg = "transport"

// SetLevel does nothing; the destination loggers filter by level.
func (*raftLogger) SetLevel(logger.LogLevel) {}

func (r *raftLogger) log(level slog.Level, format string, args []any) {
	open := r.all.open.Load()
	if open == nil {
		return
	}
	for _, t := range *open {
		if l := t.Logger(); l.Enabled(context.Background(), level) {
			l.Log(context.Background(), level, fmt.Sprintf(format, args...), "raft", r.pkg)
		}
	}
}

func (r *raftLogger) Debugf(format string, args ...any)   { r.log(slog.LevelDebug-4, format, args) }
func (r *raftLogger) Infof(format string, args ...any)    { r.log(slog.LevelDebug, format, args) }
func (r *raftLogger) Warningf(format string, args ...any) { r.log(slog.LevelDebug, format, args) }

// Errorf logs a warning.
func (r *raftLogger) Errorf(format string, args ...any) {
	open := r.all.open.Load()
	if r.pkg == transportPkg || open == nil {
		r.log(slog.LevelDebug, format, args)
		return
	}
	for _, t := range *open {
		t.Repeated(slog.LevelWarn, format, fmt.Errorf(format, args...), "Raft reported an error", "raft", r.pkg)
	}
}

// Panicf panics, as dragonboat requires; otherwise dragonboat would continue with inconsistent
// state.
func (r *raftLogger) Panicf(format string, args ...any) {
	r.log(slog.LevelError, format, args)
	panic(fmt.Errorf(format, args...)) // NewNodeHost discards panic values that are not errors
}
