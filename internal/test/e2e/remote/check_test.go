package remote

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/leattest"
)

// The writer collects just before a reader gets the oldest manifest, or lists the log that it needs.
func TestExpiredObjectsAreNotReportedAsLost(t *testing.T) {
	check := func(ctx context.Context, b *leattest.Bucket) error {
		_, err := archive.Check(ctx, b)
		return err
	}
	describe := func(ctx context.Context, b *leattest.Bucket) error {
		_, err := archive.Describe(ctx, b)
		return err
	}
	for name, x := range map[string]struct {
		read   func(context.Context, *leattest.Bucket) error
		before string
	}{
		"check manifest": {check, "snapshots/"},
		"check log":      {check, "log/"},
		"describe":       {describe, "snapshots/"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *leattest.Bucket) {
				m := newMachine(t, b, "a")
				m.remote.Retention = 2 * time.Minute
				m.start().write(1, 100)
				m.kill() // the seal of a fenced epoch is never collected
				m = newMachine(t, b, "a").start()
				m.write(1, 100)
				oldest, reader := names(t, b, "snapshots/")[0], b.Client()
				var reached, collected bool
				reader.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
					if reached = reached || r.Name == oldest; reached && !collected && strings.HasPrefix(r.Name, x.before) {
						collected = true
						time.Sleep(10 * time.Minute)
					}
					return nil
				})
				require.NoError(t, x.read(t.Context(), reader))
				require.NotContains(t, names(t, b, "snapshots/"), oldest)
			})
		})
	}
}
