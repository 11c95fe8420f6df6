package client

import (
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// floor is the highest value that was reported for an offset. A new session may report less because its node lags, or
// because of a rollback. Only the partition's leader can tell which, so only its reply lowers the floor.
type floor struct {
	mu               sync.Mutex
	epoch            uint64
	current, earlier base.Offset // of the session epoch, and unconfirmed from those before it
}

func (f *floor) load() base.Offset {
	f.mu.Lock()
	defer f.mu.Unlock()
	return max(f.current, f.earlier)
}

func (f *floor) raise(epoch uint64, to base.Offset) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterLocked(epoch)
	f.current = max(f.current, to)
}

// unconfirmed reports whether only an earlier session has reported the value.
func (f *floor) unconfirmed() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.earlier > f.current
}

// confirm limits the reports of earlier sessions to the leader's offset.
func (f *floor) confirm(epoch uint64, leader base.Offset) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enterLocked(epoch)
	if f.epoch == epoch {
		f.current, f.earlier = max(f.current, min(f.earlier, leader)), 0
	}
}

func (f *floor) enterLocked(epoch uint64) {
	if epoch > f.epoch {
		f.epoch, f.current, f.earlier = epoch, 0, max(f.current, f.earlier)
	}
}
