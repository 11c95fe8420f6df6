package main

import (
	"os"
	"slices"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

// progress is a progress bar that is shown only on a terminal. It is safe for concurrent use.
type progress struct {
	bar *progressbar.ProgressBar // nil if hidden
	end func()                   // removes the bar; idempotent
}

// isTerminal reports whether stream is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// progress starts a progress bar; total is -1 if unknown. The bar is hidden if stderr is not a
// terminal, or if a stream in others is one, because its text would mix with the bar.
func (a *app) progress(total int64, what string, others ...any) *progress {
	if !isTerminal(a.stderr) || slices.ContainsFunc(others, isTerminal) {
		return &progress{end: func() {}}
	}
	bar := progressbar.NewOptions64(total,
		progressbar.OptionSetWriter(a.stderr),
		progressbar.OptionSetDescription(what),
		progressbar.OptionShowCount(),
		progressbar.OptionShowIts(),
		progressbar.OptionSetItsString(what),
		progressbar.OptionThrottle(100*time.Millisecond),
		progressbar.OptionSetSpinnerChangeInterval(0), // avoids a background goroutine
		progressbar.OptionClearOnFinish(),
	)
	_ = bar.RenderBlank() // the first step may take a long time
	return &progress{bar: bar, end: sync.OnceFunc(func() { _ = bar.Finish() })}
}

// add advances the bar by n.
func (p *progress) add(n int) {
	if p.bar != nil {
		_ = p.bar.Add(n) // a display error must not fail the command
	}
}

// clear erases the bar until the next add, so that a line can be printed.
func (p *progress) clear() {
	if p.bar != nil {
		_ = p.bar.Clear()
	}
}
