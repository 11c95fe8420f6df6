package coordhost

import (
	"sync"
	"sync/atomic"

	"github.com/leatlog/leat/internal/topic/catalog"
)

// lazy holds a coordinator that is created on first use.
type lazy[C any] struct {
	instance atomic.Pointer[C] // written with mu held
	mu       sync.Mutex
}

// get returns the coordinator. If there is none yet, it builds one for the topic that find returns, or
// returns nil if find does.
func (l *lazy[C]) get(find func() (*catalog.Topic, error), build func(partitions int32) (*C, error)) (*C, error) {
	if c := l.instance.Load(); c != nil {
		return c, nil
	}
	t, err := find()
	if t == nil || err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c := l.instance.Load(); c != nil {
		return c, nil
	}
	c, err := build(int32(len(t.Partitions()))) // fixed at creation, so a group or transactional ID never moves
	if err != nil {
		return nil, err
	}
	l.instance.Store(c)
	return c, nil
}
