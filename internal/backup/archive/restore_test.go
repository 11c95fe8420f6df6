package archive

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/store/db"
)

func TestRestoreReportsEachStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stall = 30 * time.Second
		silent := faultbucket.New()
		silent.SetFault(func(ctx context.Context, _ faultbucket.Request) error { <-ctx.Done(); return ctx.Err() })
		b, reports := bucket.WithTimeouts(silent, stall), 0
		target := Target{FS: db.Disk(), Dir: t.TempDir(), Progress: func(Progress) {}, Retrying: func(err error) {
			require.ErrorContains(t, err, "no progress for 30s")
			reports++
		}}
		require.ErrorIs(t, Restore(t.Context(), b, target, time.Time{}), os.ErrDeadlineExceeded)
		require.Equal(t, bucket.Attempts, reports, "before the backup is found")

		reports = 0
		ctx, cancel := context.WithTimeout(target.Outlast(t.Context(), b), stall+time.Second)
		defer cancel()
		require.Error(t, checkOrder(ctx, b))
		require.Equal(t, 1, reports, "after the backup is found")
	})
}
