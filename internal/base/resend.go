package base

import "context"

type withoutResendKey struct{}

// WithoutResend returns a context with which multiraft.Transport.Ask reuses a connection, but sends its
// request at most once, like Call.
func WithoutResend(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutResendKey{}, true)
}

// MayResend reports whether ctx does not come from WithoutResend.
func MayResend(ctx context.Context) bool { return ctx.Value(withoutResendKey{}) == nil }
