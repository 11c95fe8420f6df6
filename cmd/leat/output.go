package main

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// row writes cells of a table, quoting those that are not printable.
func row(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			fmt.Fprint(w, "\t")
		}
		fmt.Fprint(w, cli.Printable(fmt.Sprint(c)))
	}
	fmt.Fprintln(w)
}

// warn prints err, unless it is nil, for a command that succeeds anyway.
func (a *app) warn(err error) {
	if err != nil {
		fmt.Fprintf(a.Stderr, "warning: %s\n", errorText(err))
	}
}

// brokerIDs formats a list of broker ids.
func brokerIDs(ids []int32) string {
	if len(ids) == 0 {
		return "none"
	}
	s := make([]string, len(ids))
	for i, id := range ids {
		s[i] = fmt.Sprint(id)
	}
	return strings.Join(s, ",")
}

// Clients choose group ids, member ids, client ids, user names and config values, and brokers
// repeat them in error messages. None of that may control a terminal or forge a line of output.

// errorText returns the message of err, escaped and without Kafka's generic texts. It keeps only the newlines that
// errors.Join put between errors.
func errorText(err error) string {
	var causes []error
	switch e := err.(type) {
	case interface{ Unwrap() []error }:
		causes = e.Unwrap()
	case interface{ Unwrap() error }:
		causes = []error{e.Unwrap()}
	}
	var b strings.Builder
	rest := errortext.Reword(err.Error())
	for i, cause := range causes {
		if cause == nil {
			continue
		}
		before, after, found := strings.Cut(rest, errortext.Reword(cause.Error()))
		if !found {
			continue
		}
		if i == 0 || before != "\n" {
			before = cli.Escape(before, "")
		}
		b.WriteString(before + errorText(cause))
		rest = after
	}
	return b.String() + cli.Escape(rest, "")
}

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
	if !isTerminal(a.Stderr) || slices.ContainsFunc(others, isTerminal) {
		return &progress{end: func() {}}
	}
	bar := progressbar.NewOptions64(total,
		progressbar.OptionSetWriter(a.Stderr),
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

// stages shows one progress bar after another. It is not safe for concurrent use.
type stages struct {
	a *app
	*progress
	what string
	done int64
}

func (a *app) stages() *stages { return &stages{a: a, progress: &progress{end: func() {}}} }

// add advances the bar of a stage by n, and replaces the bar of another. total is not positive if unknown.
func (s *stages) add(what string, n, total int64) {
	if what != s.what {
		s.end()
		s.progress, s.what, s.done = s.a.progress(cmp.Or(total, -1), what), what, 0
	}
	s.done += n
	s.progress.add(int(n))
}

// set is add for a stage that reports the sum so far.
func (s *stages) set(what string, done, total int64) {
	s.add(what, 0, total)
	s.add(what, done-s.done, total)
}

var plainWord = regexp.MustCompile(`^[\w./:=@%+,-]+$`)

// shellWord quotes s for a command that the user may paste into a shell.
func shellWord(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(cli.Escape(s, ""), "'", `'\''`) + "'"
}
