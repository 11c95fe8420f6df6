package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/dial/session"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table/stream"
)

// followersMax is half of the calls that a server lets a session keep open, so that followers cannot block reads and transactions.
const followersMax = 4096

var errTooManyFollowers = fmt.Errorf("%w: a dialed Log can follow %d streams at a time; dial another Log for more", engine.ErrUnavailable, followersMax)

var _ stream.Server = (*Client)(nil)

// CheckStreams implements stream.Server.
func (c *Client) CheckStreams(ctx context.Context) error {
	_, err := call(ctx, c, protocol.CheckStreams, none{})
	if errors.Is(err, errors.ErrUnsupported) {
		return fmt.Errorf("the server's release has no event streams; upgrade the server%.0w", err)
	}
	return err
}

// FollowStream implements stream.Server.
func (c *Client) FollowStream(ctx context.Context, p engine.Partition, keys storetype.KeyRange, read func() error) error {
	defer c.followers.Add(-1)
	if c.followers.Add(1) > followersMax {
		return errTooManyFollowers
	}
	q := protocol.StreamWatch{Keys: keys, Signal: c.lastID.Add(1)}
	signals := make(chan struct{}, 1)
	c.signals.set(q.Signal, func() { base.Signal(signals) })
	defer c.signals.set(q.Signal, nil)
	for {
		watch, err := start(ctx, c, protocol.WatchStream, 0, at(p, q))
		if err == nil {
			err = readAtEachSignal(ctx, watch, signals, read)
		}
		if !session.Ended(err) { // the next session starts with a signal
			return c.explain(ctx, err, p)
		}
	}
}

// readAtEachSignal returns the error of read, or that with which the watch has ended.
func readAtEachSignal(ctx context.Context, watch pending[none], signals <-chan struct{}, read func() error) error {
	defer watch.Cancel()
	for {
		select {
		case <-signals:
			if err := read(); err != nil {
				return err
			}
		case <-watch.Done:
			_, err := watch.wait(ctx)
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
