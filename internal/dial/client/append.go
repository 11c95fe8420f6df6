package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// RetainsBatches implements engine.Appender.
func (c *Client) RetainsBatches() bool { return false }

// Append implements engine.Appender. The end of a session is a retriable error, and the producer's sequence numbers then
// prevent duplicates.
func (c *Client) Append(list []*engine.Append, hooks storetype.AppendHooks) error {
	err := c.awaitConnection(c.ctx, time.Second) // the producer decides how long to retry
	// A request is limited to this session, so that it does not wait for the next one either.
	epoch := c.link.Epoch()
	err = cmp.Or(err, c.link.Unavailable())
	var sent []func()
	for limit := c.link.RequestBytes(); len(list) > 0 && err == nil; {
		const overhead = 32 // of a batch in the request
		n, size := 1, 2*overhead+len(list[0].Batch)
		for ; n < len(list) && n < 4096; n++ {
			size += overhead + len(list[n].Batch)
			if size > limit {
				break
			}
		}
		sent, list = append(sent, c.startAppend(epoch, list[:n])), list[n:]
	}
	if hooks.Enqueued != nil {
		hooks.Enqueued()
	}
	for _, wait := range sent {
		wait()
	}
	return err
}

// startAppend sends one request, and returns the function that sets its results.
func (c *Client) startAppend(epoch uint64, list []*engine.Append) (wait func()) {
	p, err := start(c.o.Host.Draining(), c, protocol.Append, epoch, protocol.AppendRequest{Batches: batchesOf(list), AcksAll: list[0].AcksAll})
	return func() {
		var results []protocol.Stored
		if err == nil {
			<-p.Done // the request refers to the batches
			results, err = p.result()
			if err == nil {
				err = setResults(list, results)
			}
		} else if errors.Is(err, context.Canceled) {
			err = engine.ErrClosed
		}
		var left atomic.Int32 // pending batches
		for i, a := range list {
			a.Err = c.explain(c.o.Host.Draining(), cmp.Or(err, a.Err), a.To)
			if err == nil && results[i].Pending {
				left.Add(1)
				a.Wait = func() {
					c.awaitAppend(p.Call, i, a)
					if left.Add(-1) == 0 {
						p.Cancel()
					}
				}
			}
		}
	}
}

// awaitAppend replaces the retriable error of a pending batch with its result, unless the session ends first.
func (c *Client) awaitAppend(of *session.Call, index int, a *engine.Append) {
	if p, err := start(c.ctx, c, protocol.AwaitAppend, of.Epoch, protocol.PendingBatch{Call: of.ID, Index: index}); err == nil {
		if result, err := p.wait(c.ctx); err == nil {
			setResult(a, &result)
		}
	}
}

func batchesOf(list []*engine.Append) []protocol.At[protocol.Batch] {
	all := make([]protocol.At[protocol.Batch], len(list))
	for i, a := range list {
		all[i] = at(a.To, protocol.Batch(a.Batch))
	}
	return all
}

func setResults(list []*engine.Append, results []protocol.Stored) error {
	if len(results) != len(list) {
		return fmt.Errorf("%w: the reply has %d results for %d batches", engine.ErrOutcomeUnknown, len(results), len(list))
	}
	for i, a := range list {
		setResult(a, &results[i])
	}
	return nil
}

func setResult(a *engine.Append, r *protocol.Stored) {
	a.Err = a.To.(*partition).c.hideNodeFailure(r.Err)
	if r.Err == nil {
		a.BaseOffset, a.Header.MaxTimestamp, a.Duplicate = r.Offset, r.Timestamp, r.Duplicate
		a.To.(*partition).learn(protocol.OffsetRange{High: r.Offset + base.Offset(a.Header.NumRecords)})
	}
}
