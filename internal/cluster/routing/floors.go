package routing

import (
	"maps"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// floorLifetime is how long a deleted topic's epochs are remembered, unless deletedMax more are deleted.
	floorLifetime = time.Hour
	// deletedMax bounds the remembered topics, of each generation.
	deletedMax = 4096
	// After raiseBurst floors, a shard gets one per raiseInterval. Each costs an election, which restarts the sessions of the
	// groups in the shard. The interval exceeds the default session timeout, so that dead members are still removed.
	raiseBurst, raiseInterval = 4, time.Minute
	// raiseTime is how long further partitions count as part of the same floor.
	raiseTime = time.Second
)

// Floors gives a recreated topic higher leader epochs than it had: librdkafka ignores a lower epoch, and keeps its position at
// an equal one. An epoch is a shard's term, so the new shards must pass the terms of the old ones. The zero value is ready to use.
type Floors struct {
	mu sync.Mutex
	// deleted holds, by name, the lowest unused term of each partition. older is the previous generation.
	deleted, older map[string][]uint64
	changes        map[string][]uint64 // see TakeChanges
	rotated        time.Time
	shards         map[base.ShardID]Floor
}

// Floor is a term that a shard must reach from some time on, which may be in the future.
type Floor struct {
	Term  uint64
	Since time.Time
	// rested is when the shard may have another burst.
	rested time.Time
}

// Due reports whether the time of the floor has come.
func (f Floor) Due() bool { return time.Since(f.Since) >= 0 }

// Deleted records the lowest terms that a deleted topic's partitions have not had.
func (f *Floors) Deleted(topic string, terms []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deletedLocked(topic, terms)
	f.changes[topic] = f.deleted[topic]
}

// Restore is Deleted for terms that were stored before a restart. Their lifetime begins again.
func (f *Floors) Restore(topic string, terms []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.deletedLocked(topic, terms)
}

// TakeChanges returns the terms that have changed since its last call. Those of a forgotten topic are nil.
func (f *Floors) TakeChanges() (changes map[string][]uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes, f.changes = f.changes, nil
	return changes
}

func (f *Floors) deletedLocked(topic string, terms []uint64) {
	if f.changes == nil {
		f.changes = make(map[string][]uint64)
	}
	if f.deleted == nil || len(f.deleted) >= deletedMax || time.Since(f.rotated) > floorLifetime {
		for forgotten := range f.older {
			if f.deleted[forgotten] == nil {
				f.changes[forgotten] = nil
			}
		}
		f.older, f.deleted, f.rotated = f.deleted, make(map[string][]uint64), time.Now()
		maps.DeleteFunc(f.shards, func(_ base.ShardID, s Floor) bool { return time.Since(s.Since) > floorLifetime })
	}
	for i, term := range f.termsLocked(topic) { // of an earlier topic, which may have had more partitions or higher terms
		if i < len(terms) {
			terms[i] = max(terms[i], term)
		} else {
			terms = append(terms, term)
		}
	}
	f.deleted[topic] = terms
}

func (f *Floors) termsLocked(topic string) []uint64 {
	if terms, ok := f.deleted[topic]; ok {
		return terms
	}
	return f.older[topic]
}

// Created records the shard of a new partition. It returns how long a new floor must wait for its election.
func (f *Floors) Created(topic string, partition int32, shard base.ShardID) (delay time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if terms := f.termsLocked(topic); int(partition) < len(terms) && terms[partition] > f.shards[shard].Term {
		if f.shards == nil {
			f.shards = make(map[base.ShardID]Floor)
		}
		s, now := f.shards[shard], time.Now()
		s.Term = terms[partition]
		if now.Sub(s.Since) >= raiseTime {
			debt := max(s.rested.Sub(now), 0) + raiseInterval
			delay = max(debt-raiseBurst*raiseInterval, 0)
			s.rested, s.Since = now.Add(debt), now.Add(delay)
		}
		f.shards[shard] = s
	}
	return delay
}

// Above returns a shard's floor, if that is above its term.
func (f *Floors) Above(shard base.ShardID, term uint64) (_ Floor, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.shards[shard], f.shards[shard].Term > term
}
