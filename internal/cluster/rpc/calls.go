package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/multiraft"
)

// Timeout bounds one attempt of a call.
const Timeout = 5 * time.Second

type timeoutKey struct{}

// WithAttemptTimeout returns a context whose calls have d in place of Timeout.
func WithAttemptTimeout(ctx context.Context, d time.Duration) context.Context {
	if d == Timeout {
		return ctx
	}
	return context.WithValue(ctx, timeoutKey{}, d)
}

// AttemptContext derives the context of one attempt of a call.
func AttemptContext(ctx context.Context) (context.Context, context.CancelFunc) {
	d, ok := ctx.Value(timeoutKey{}).(time.Duration)
	if !ok {
		d = Timeout
	}
	return context.WithTimeout(ctx, d)
}

// Handler serves one kind of call.
type Handler func(ctx context.Context, from base.NodeID, body []byte) ([]byte, error)

// JSONHandler returns a handler that decodes the request of serve and encodes its response.
func JSONHandler[Q, A any](serve func(context.Context, Q) (A, error)) Handler {
	return func(ctx context.Context, _ base.NodeID, body []byte) ([]byte, error) {
		var req Q
		if err := json.Unmarshal(body, &req); err != nil {
			return nil, err
		}
		a, err := serve(ctx, req)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	}
}

// Call makes an RPC to the node at addr.
func Call[A any](ctx context.Context, t *multiraft.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Call, addr, kind, req)
}

// Ask is Call over Transport.Ask, for requests that may safely be served twice.
func Ask[A any](ctx context.Context, t *multiraft.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.Ask, addr, kind, req)
}

// AskApart is Ask with Transport.AskApart.
func AskApart[A any](ctx context.Context, t *multiraft.Transport, addr string, kind uint8, req any) (A, error) {
	return exchangeJSON[A](ctx, t.AskApart, addr, kind, req)
}

func exchangeJSON[A any](ctx context.Context, call func(ctx context.Context, addr string, kind uint8, body []byte) ([]byte, error), addr string, kind uint8, req any) (a A, err error) {
	body, err := json.Marshal(req)
	if err != nil {
		return a, err
	}
	ctx, cancel := AttemptContext(ctx)
	defer cancel()
	reply, err := call(ctx, addr, kind, body)
	if err != nil {
		return a, err
	}
	return a, json.Unmarshal(reply, &a)
}

// IsPermanentRejection reports whether err is a rejection that a retry cannot fix. A peer that is
// starting, has a failed disk or has left its address is no reason to give up on the other peers.
func IsPermanentRejection(err error) bool {
	var rejected *multiraft.RefusedError
	return errors.As(err, &rejected) && rejected.Reason != multiraft.RefusedNotReady && rejected.Reason != multiraft.RefusedFailed && !IsWrongPeer(err)
}

// IsWrongPeer reports whether the node at an address belongs to another cluster, or has the caller's id.
func IsWrongPeer(err error) bool {
	var rejected *multiraft.RefusedError
	return errors.As(err, &rejected) && (rejected.Reason == multiraft.RefusedCluster || rejected.Reason == multiraft.RefusedNode)
}

// IsTransient reports whether err is a node or network error that a retry may fix.
func IsTransient(err error) bool {
	return !errors.Is(err, engine.ErrClosed) && !errors.Is(err, multiraft.ErrClosed) && !errors.Is(err, storetype.ErrFailed) && !errors.Is(err, multiraft.ErrTooLarge)
}
