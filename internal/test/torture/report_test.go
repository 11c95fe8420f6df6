package torture

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/test/history"
)

// reportLines is how many of the latest faults, and of each node's latest log lines, a failed run shows.
const reportLines = 100

// logTail keeps the last reportLines writes, and as many earlier warnings and errors. A slog handler
// writes each line at once.
type logTail struct {
	mu              sync.Mutex
	lines, warnings []string
}

func (l *logTail) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, string(line))
	if len(l.lines) > reportLines {
		if old := l.lines[0]; strings.Contains(old, " level=WARN ") || strings.Contains(old, " level=ERROR ") {
			l.warnings = append(l.warnings[max(0, len(l.warnings)+1-reportLines):], old)
		}
		l.lines = l.lines[1:]
	}
	return len(line), nil
}

func (l *logTail) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Join(l.warnings, "") + strings.Join(l.lines, "")
}

// logTailOf returns the log of all incarnations of a node.
func (r *torture) logTailOf(id int) *logTail {
	l, _ := r.logTails.LoadOrStore(id, new(logTail))
	return l.(*logTail)
}

// reportFailure shows the faults and the nodes' logs if the run has failed.
func (r *torture) reportFailure() {
	if !r.t.Failed() {
		return
	}
	var faults logTail
	for _, o := range r.h.Ops() {
		switch o.Action.(type) {
		case history.Fault, history.Heal:
			fmt.Fprintln(&faults, o)
		case history.Admin:
			if o.End == history.Never { // interrupted by Fatal
				fmt.Fprintln(&faults, o)
			}
		}
	}
	r.t.Logf("latest faults, timed from %s:\n%s", r.began.Format(time.RFC3339Nano), &faults)
	for id := 1; id <= r.c.Len() && !*tortureLog; id++ {
		r.t.Logf("end of the log of node %d (running: %t):\n%s", id, r.c.Node(id) != nil, r.logTailOf(id))
	}
	r.t.Logf("end of the log of the dialed Log:\n%s", r.logTailOf(dialedID))
	if *tortureHistory != "" {
		r.dump()
	}
}

// dump writes the history to a file.
func (r *torture) dump() {
	var b strings.Builder
	for _, o := range r.h.Ops() {
		fmt.Fprintln(&b, o)
	}
	if err := os.WriteFile(*tortureHistory, []byte(b.String()), 0o600); err != nil {
		r.t.Error(err)
	}
}
