package replicas

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/leatlog/leat/internal/base"
)

// Alerts describes the local replicas that cannot be started or removed.
func (mgr *Manager) Alerts() []string {
	return slices.Concat(mgr.unstarted.alerts(mgr.core.Self, "start"), mgr.unremoved.alerts(mgr.core.Self, "remove"))
}

// shardErrors has the shards on which an operation has failed. It is safe for concurrent use.
type shardErrors struct {
	mu   sync.Mutex
	last map[base.ShardID]error
}

// set records the result of the latest attempt.
func (e *shardErrors) set(id base.ShardID, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if err == nil {
		delete(e.last, id)
	} else if e.last == nil {
		e.last = map[base.ShardID]error{id: err}
	} else {
		e.last[id] = err
	}
}

// replace records the failures of an attempt on all shards.
func (e *shardErrors) replace(failed map[base.ShardID]error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.last = failed
}

func (e *shardErrors) alerts(node base.NodeID, operation string) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.last) == 0 {
		return nil
	}
	ids := slices.Sorted(maps.Keys(e.last))
	cause, _, _ := strings.Cut(e.last[ids[0]].Error(), "\n") // the first of joined errors
	return []string{fmt.Sprintf("node %d cannot %s its replicas of shards %v: %s", node, operation, ids, cause)}
}
