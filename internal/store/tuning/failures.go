package tuning

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

const (
	// failuresPersistAfter is how long compactions must fail, so that a transient error or a prompt repair goes unreported.
	failuresPersistAfter = time.Minute
	// failuresEndAfter exceeds the five minutes for which Pebble avoids a corrupt sstable.
	failuresEndAfter = 15 * time.Minute
)

// failures tracks the latest series of compactions that could not read their input.
type failures struct {
	mu          sync.Mutex
	first, last time.Time
	err         error
}

func (f *failures) add(err error) {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		err = info.Details // the text of err has a second line without meaning
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	if now.Sub(f.last) >= failuresEndAfter {
		f.first = now
	}
	f.last, f.err = now, err
}

// PersistentFailure returns the latest error while compactions keep failing on unreadable input, and nil otherwise.
func (f *failures) PersistentFailure() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last.Sub(f.first) < failuresPersistAfter || time.Since(f.last) >= failuresEndAfter {
		return nil
	}
	return f.err
}
