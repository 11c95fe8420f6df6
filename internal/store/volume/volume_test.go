package volume

import (
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultdisk"
)

// TestAdmissionProbesRarely counts how often admissions on a large volume measure the free space.
func TestAdmissionProbesRarely(t *testing.T) {
	t.Parallel()
	quota := faultdisk.New(1)
	quota.SetCapacity(1 << 40)
	disk := quota.FS()
	require.NoError(t, disk.MkdirAll("log", 0o755))
	v := New(Options{FS: disk, Dir: "log", Logger: slog.New(slog.DiscardHandler), Clock: base.SystemClock{}, Guard: true})
	probes, last := 0, v.state.Load()
	for range 10_000 {
		require.NoError(t, v.Admit(100, PriorityRecords))
		if st := v.state.Load(); st != last {
			probes, last = probes+1, st
		}
	}
	require.Less(t, probes, 100)
	require.Positive(t, probes)
}

// The store has 5 GiB of sstables, and no reserve yet, as after an upgrade.
func TestReserveForCompaction(t *testing.T) {
	const mib, headroom = 1 << 20, minLargeHeadroom
	for _, c := range []struct{ free, reserved int64 }{
		{free: 10 << 30, reserved: headroom},
		{free: 3 << 30, reserved: headroom + usualCompactionBytes},
		{free: 700 * mib, reserved: 700*mib - 2*headroom},
	} {
		quota := faultdisk.New(1)
		quota.SetCapacity(100<<30 - c.free)
		quota.Occupy()
		quota.SetCapacity(100 << 30)
		require.NoError(t, quota.FS().MkdirAll("log", 0o755))
		v := New(Options{FS: quota.FS(), Dir: "log", Logger: slog.New(slog.DiscardHandler), Clock: base.SystemClock{}, Guard: true})
		v.SetDatabaseBytes(5<<30, 0)
		v.SetTableBytes(5 << 30)
		v.Probe()
		u := v.Probe()
		require.InDelta(t, c.reserved, v.reserve.bytes(), 8*mib, "%d MiB free", c.free/mib)
		require.Nil(t, u.Full)
		require.InDelta(t, u.Free+headroom*3/4, u.Spare, 8*mib, "no write may use the space of the compaction")
	}
}
