package privacy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// The overwrites keep Pebble from choosing the blob files that have little garbage.
func TestEraseEndsBesideHeavyOverwrites(t *testing.T) {
	cfg := leat.Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler), MemoryBudget: 32 << 20}
	l, m, random := fixture.Open(t, cfg), markers{}, rand.NewChaCha8([32]byte{})
	fixture.CreateTopic(t, l, "cold", table(0))
	fixture.CreateTopic(t, l, "hot", table(0))
	fill := func(topic string, n uint64) error {
		rows, err := l.Table(t.Context(), topic)
		if err != nil {
			return err
		}
		return l.Update(t.Context(), func(tx *leat.Tx) (err error) {
			for i := range 100 {
				value := make([]byte, 2000)
				_, _ = random.Read(value) // never fails
				err = errors.Join(err, tx.Put(rows, fmt.Append(nil, i, "/", n), value))
			}
			return err
		})
	}
	for n := range uint64(200) {
		require.NoError(t, fill("cold", n))
		if n%10 == 0 {
			put(t, l, "cold", fmt.Append(nil, "c", n), m.new(fmt.Sprint(n), 600))
		}
	}
	for n := 0; n < 200; n += 10 {
		put(t, l, "cold", fmt.Append(nil, "c", n), nil)
	}
	ctx, stop := context.WithCancel(t.Context())
	var writer errgroup.Group
	written := 0
	writer.Go(func() (err error) {
		for ; ctx.Err() == nil && err == nil; written++ {
			err = fill("hot", random.Uint64()%100)
		}
		return err
	})
	_, err := l.Erase(t.Context(), nil)
	stop()
	require.NoError(t, errors.Join(err, writer.Wait(), fixture.Close(l)))
	t.Logf("%d MB were written meanwhile", written/5)
	require.Empty(t, m.in(t, vfs.Default, cfg.Dir))
}
