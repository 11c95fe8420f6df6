package bench

import (
	"errors"
	"sync/atomic"
	"time"
)

// besidePause is the time between the calls of Beside. Without it, many fast calls in a quiet moment would hide
// the slow ones from the percentiles.
const besidePause = time.Millisecond

// Beside runs load, and returns the latencies of calling op serially meanwhile. A first call warms op up.
func Beside(op, load func() error) (*Latencies, error) {
	if err := op(); err != nil {
		return nil, err
	}
	latencies := NewLatencies()
	var ended atomic.Bool
	result := make(chan error)
	go func() {
		var err error
		for err == nil && !ended.Load() {
			time.Sleep(besidePause)
			began := time.Now()
			err = op()
			latencies.Record(time.Since(began))
		}
		result <- err
	}()
	err := load()
	ended.Store(true)
	return latencies, errors.Join(err, <-result)
}
