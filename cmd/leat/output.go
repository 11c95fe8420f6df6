package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"

	"github.com/leatlog/leat/internal/admin/recordjson"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// print prints v as JSON with --json. Otherwise it calls text, and aligns its tab-separated
// columns. Names must be written with row or printable, which also escape tabs and newlines.
func (p *process) print(v any, text func(w io.Writer)) error {
	if p.json {
		enc := p.jsonEncoder()
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	w := tabwriter.NewWriter(p.stdout, 0, 0, 2, ' ', 0)
	text(escapingWriter{w})
	return w.Flush()
}

// jsonEncoder returns the encoder of all JSON output other than records, which package recordjson escapes alike.
func (p *process) jsonEncoder() *json.Encoder {
	enc := json.NewEncoder(escapingWriter{p.stdout})
	enc.SetEscapeHTML(false)
	return enc
}

// row writes cells of a table, quoting those that are not printable.
func row(w io.Writer, cells ...any) {
	for i, c := range cells {
		if i > 0 {
			fmt.Fprint(w, "\t")
		}
		fmt.Fprint(w, printable(fmt.Sprint(c)))
	}
	fmt.Fprintln(w)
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

// nonNil returns s, or an empty slice if s is nil, so that it encodes as [] in JSON.
func nonNil[S ~[]E, E any](s S) S {
	if s == nil {
		return S{}
	}
	return s
}

// Clients choose group ids, member ids, client ids, user names and config values, and brokers
// repeat them in error messages. None of that may control a terminal or forge a line of output.

// isUnsafe reports whether r is a control or format character, or a line separator.
func isUnsafe(r rune) bool { return !unicode.IsGraphic(r) }

func isSafe(s string) bool { return utf8.ValidString(s) && !strings.ContainsFunc(s, isUnsafe) }

// printable returns s, as a Go string literal if it has unsafe characters.
func printable(s string) string {
	if isSafe(s) {
		return s
	}
	return strconv.QuoteToGraphic(s)
}

// escape is short for recordjson.Escape.
func escape(s, keep string) string { return recordjson.Escape(s, keep) }

// escapingWriter escapes unsafe characters other than newline and tab. A write must not end inside a character.
type escapingWriter struct{ w io.Writer }

func (e escapingWriter) Write(b []byte) (int, error) {
	if _, err := io.WriteString(e.w, escape(string(b), "\n\t")); err != nil {
		return 0, err
	}
	return len(b), nil
}

// errorText returns the message of err, escaped and without Kafka's generic texts. It keeps only the newlines that
// errors.Join put between errors.
func errorText(err error) string {
	var causes []error
	switch e := err.(type) {
	case *flagError:
		return nameFlags(errorText(e.err), e.dir)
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
			before = escape(before, "")
		}
		b.WriteString(before + errorText(cause))
		rest = after
	}
	return b.String() + escape(rest, "")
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
	return "'" + strings.ReplaceAll(escape(s, ""), "'", `'\''`) + "'"
}
