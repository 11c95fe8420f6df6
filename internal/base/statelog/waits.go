package statelog

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
)

// Waits remembers what a starting program has last logged that it is waiting for, so that a probe can give the same
// reason as the log. The zero value has no wait. It is safe for concurrent use.
type Waits struct{ last atomic.Pointer[string] }

// Watch forgets the last wait, and returns a logger that writes to OrDefault(logger). Until stop is called,
// it also remembers the messages of Waiting.
func (w *Waits) Watch(logger *slog.Logger) (watched *slog.Logger, stop func()) {
	h := &waitHandler{Handler: OrDefault(logger).Handler(), waits: w, stopped: new(atomic.Bool)}
	w.last.Store(nil)
	return slog.New(h), func() { h.stopped.Store(true) }
}

type waitKey struct{}

// Waiting logs what the caller is waiting for. If the logger is watched, that becomes the last wait.
func Waiting(logger *slog.Logger, level slog.Level, message string, args ...any) {
	logger.Log(context.WithValue(context.Background(), waitKey{}, true), level, message, args...)
}

// Last returns the last such message with its attributes, or "" if there is none.
func (w *Waits) Last() string {
	if last := w.last.Load(); last != nil {
		return *last
	}
	return ""
}

type waitHandler struct {
	slog.Handler
	waits   *Waits
	stopped *atomic.Bool
}

func (h *waitHandler) watches(ctx context.Context) bool {
	return ctx.Value(waitKey{}) != nil && !h.stopped.Load()
}

func (h *waitHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.watches(ctx) || h.Handler.Enabled(ctx, level)
}

func (h *waitHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.watches(ctx) {
		text := r.Message
		r.Attrs(func(a slog.Attr) bool {
			text += fmt.Sprintf("; %s: %v", a.Key, a.Value)
			return true
		})
		h.waits.last.Store(&text)
	}
	if !h.Handler.Enabled(ctx, r.Level) {
		return nil
	}
	return h.Handler.Handle(ctx, r)
}

func (h *waitHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &waitHandler{h.Handler.WithAttrs(attrs), h.waits, h.stopped}
}

func (h *waitHandler) WithGroup(name string) slog.Handler {
	return &waitHandler{h.Handler.WithGroup(name), h.waits, h.stopped}
}
