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
