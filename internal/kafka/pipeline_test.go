package kafka

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// Reading pauses while a connection's in-flight appends exceed the limit, until they drop below it
// or the connection closes.
func TestAwaitAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		p := newPipeline(1)
		const part = appendingBytesMax / 4
		for range 4 {
			p.appendBegins(part)
			require.NoError(t, p.awaitAppends(ctx))
		}
		p.appendBegins(part)
		p.appendBegins(part)
		var read error
		done := false
		go func() {
			read = p.awaitAppends(ctx)
			done = true
		}()
		synctest.Wait()
		require.False(t, done)
		p.appendEnds(part)
		synctest.Wait()
		require.False(t, done, "another append must finish first")
		p.appendEnds(part)
		synctest.Wait()
		require.True(t, done)
		require.NoError(t, read)

		p.appendBegins(2 * appendingBytesMax)
		done = false
		go func() {
			read = p.awaitAppends(ctx)
			done = true
		}()
		synctest.Wait()
		require.False(t, done)
		cancel()
		synctest.Wait()
		require.True(t, done)
		require.ErrorIs(t, read, context.Canceled)
	})
}
