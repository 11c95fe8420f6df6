package main

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// progress prints progress to stderr. On a terminal it overwrites a single line; otherwise it
// prints a new line periodically.
type progress struct {
	terminal bool
	stop     chan struct{} // closed by end
	wg       sync.WaitGroup
	once     sync.Once
}

// showProgress prints the result of status periodically until end is called.
func showProgress(status func() string) *progress {
	p := &progress{stop: make(chan struct{})}
	if info, err := os.Stderr.Stat(); err == nil {
		p.terminal = info.Mode()&os.ModeCharDevice != 0
	}
	every := 2 * time.Second
	if p.terminal {
		every = 50 * time.Millisecond
	}
	p.wg.Go(func() {
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				p.show(status())
			case <-p.stop:
				p.show(status())
				return
			}
		}
	})
	return p
}

func (p *progress) show(status string) {
	if p.terminal {
		fmt.Fprintf(os.Stderr, "\r%-78s", status)
		return
	}
	fmt.Fprintln(os.Stderr, status)
}

// end prints the final status and waits for printing to stop. Later calls do nothing.
func (p *progress) end() {
	p.once.Do(func() {
		close(p.stop)
		p.wg.Wait()
		if p.terminal {
			fmt.Fprintln(os.Stderr)
		}
	})
}

// bar draws a progress bar that is width characters wide.
func bar(n, of, width int) string {
	full := width
	if n < of {
		full = n * width / of
	}
	return "[" + strings.Repeat("=", full) + strings.Repeat(" ", width-full) + "]"
}
