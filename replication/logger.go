package replication

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/statelog"
)

// dragonboat's loggers belong to the process: its factory can be set once. Each
// message goes to the loggers of all Nodes that are open. It is the only state
// of this package that Nodes share.
var raftLoggers loggers

type loggers struct {
	install sync.Once
	mu      sync.Mutex
	open    atomic.Pointer[[]*statelog.Log] // copied on write
}

// add routes dragonboat's messages to a Node's logger until remove.
func (l *loggers) add(to *slog.Logger) {
	l.install.Do(func() {
		// A process that uses dragonboat itself may have set the factory, which
		// cannot be asked; the messages then go where it says.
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

// raftLogger is one of dragonboat's loggers. It reports as warnings what
// dragonboat calls errors, each kind once for as long as it repeats, and everything
// else as details: also what its transport says, since ours tells of peers that are
// down, and knows their numbers.
type raftLogger struct {
	all *loggers
	pkg string
}

var _ logger.ILogger = (*raftLogger)(nil)

// transportPkg is what dragonboat calls its transport.
const transportPkg = "transport"

// SetLevel does nothing: the loggers that the messages go to have levels.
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

// Errorf reports a warning.
func (r *raftLogger) Errorf(format string, args ...any) {
	open := r.all.open.Load()
	if r.pkg == transportPkg || open == nil {
		r.log(slog.LevelDebug, format, args)
		return
	}
	for _, t := range *open {
		t.Repeated(slog.LevelWarn, format, fmt.Errorf(format, args...), "Raft has trouble", "raft", r.pkg)
	}
}

// Panicf panics, as dragonboat expects: it goes on with broken state otherwise.
func (r *raftLogger) Panicf(format string, args ...any) {
	r.log(slog.LevelError, format, args)
	panic(fmt.Errorf(format, args...)) // NewNodeHost loses what is no error
}
