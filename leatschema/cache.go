package leatschema

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// cacheBytes bounds the text of the cached schemas, each of which counts as at least entryBytesMin.
	cacheBytes    = 8 << 20
	entryBytesMin = 8 << 10
	// retryAfter is how long a failure is remembered.
	retryAfter = 15 * time.Second
	// failuresMax bounds the remembered failures. Binary data can look like any number of schema ids, and would
	// otherwise cost a request for each record.
	failuresMax = 100
)

type loadFunc func(ctx context.Context, id int32) (decode decodeFunc, size int, err error)

// cache holds compiled schemas, which never change, and recent failures.
type cache struct {
	load    loadFunc
	loading chan struct{} // held during a load, so that concurrent callers share its outcome

	mu       sync.Mutex
	schemas  map[int32]cached
	size     int
	failures map[int32]failure
	outage   failure // applies to every id that is not cached
}

type cached struct {
	decode decodeFunc
	size   int
}

type failure struct {
	err   error
	until time.Time
}

func newCache(load loadFunc) *cache {
	return &cache{load: load, loading: make(chan struct{}, 1), schemas: make(map[int32]cached), failures: make(map[int32]failure)}
}

func (c *cache) get(ctx context.Context, id int32) (decodeFunc, error) {
	if decode, err := c.find(id); decode != nil || err != nil {
		return decode, err
	}
	select {
	case c.loading <- struct{}{}:
		defer func() { <-c.loading }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if decode, err := c.find(id); decode != nil || err != nil {
		return decode, err
	}
	decode, size, err := c.load(ctx, id)
	switch {
	case err == nil:
		c.add(id, cached{decode, max(size, entryBytesMin)})
	case ctx.Err() != nil: // the caller gave up, which says nothing about the registry
		err = context.Cause(ctx)
	default:
		c.fail(id, err)
	}
	return decode, err
}

// find returns a schema, a recent failure, or neither.
func (c *cache) find(id int32) (decodeFunc, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s, ok := c.schemas[id]; ok {
		return s.decode, nil
	}
	for _, f := range []failure{c.failures[id], c.outage} {
		if time.Now().Before(f.until) {
			return nil, f.err
		}
	}
	return nil, nil
}

// add evicts arbitrary schemas, which unlike the least recently used ones suits a scan that cycles through too many.
func (c *cache) add(id int32, s cached) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.size += s.size
	for other, old := range c.schemas {
		if c.size <= cacheBytes {
			break
		}
		c.size -= old.size
		delete(c.schemas, other)
	}
	c.schemas[id] = s
}

func (c *cache) fail(id int32, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	until := now.Add(retryAfter)
	if errors.Is(err, errUnavailable) {
		c.outage = failure{err, until}
		return
	}
	for other, f := range c.failures {
		if !now.Before(f.until) {
			delete(c.failures, other)
		}
	}
	c.failures[id] = (failure{err, until})
	if len(c.failures) >= failuresMax {
		c.outage = failure{fmt.Errorf("schema lookups are paused after %d failures", failuresMax), until}
	}
}
