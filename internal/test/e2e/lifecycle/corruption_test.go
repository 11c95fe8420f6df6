package lifecycle

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// This test flips a bit in each file of a closed Log. The first run may stop, and the second salvages the file. At most one
// topic is then affected, and it is reported. That topic can be deleted and recreated.
func TestCorruptionAffectsOneTopic(t *testing.T) { synctest.Test(t, testCorruptionAffectsOneTopic) }

func testCorruptionAffectsOneTopic(t *testing.T) {
	disk := faultdisk.New(7)
	names := []string{"a", "b", "c"}
	old := slices.Repeat([]string{string(make([]byte, 400))}, 3)
	for range 2 {
		l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk.FS()}))
		require.NoError(t, err)
		for _, name := range names {
			if _, err := l.Topic(t.Context(), name); errors.Is(err, leat.ErrUnknownTopic) {
				fixture.CreateTopic(t, l, name, leat.TopicConfig{})
			}
			fixture.Produce(t, l, name, 0, old...)
		}
		require.NoError(t, l.Close())
	}
	whole := disk.Save()
	tables, err := disk.Files("/", ".sst")
	require.NoError(t, err)
	blobs, err := disk.Files("/", ".blob")
	require.NoError(t, err)
	require.NotEmpty(t, blobs)
	suffered := map[string]bool{}
	for _, file := range slices.Concat(tables, blobs) {
		disk.Restore(whole)
		at, err := disk.Flip(file)
		require.NoError(t, err)
		what := fmt.Sprintf("%s at %d", file, at)
		// A compaction could meet damage that no read has found, and stop a later run.
		uncompacted := seam.Machine{FS: disk.FS(), HoldCompactions: func() bool { return true }}
		l, err := leat.Open(t.Context(), seam.With(leat.Config{}, uncompacted))
		require.NoError(t, err, what)
		synctest.Wait() // Pebble reads the properties of all sstables
		for _, name := range names {
			if _, err := readSix(t, l, name); err != nil {
				require.ErrorIs(t, err, leat.ErrCorrupt, what)
			}
		}
		if err := l.Close(); err != nil {
			require.ErrorIs(t, err, leat.ErrStorageFailed, what)
			require.Equal(t, ".sst", path.Ext(file), "a hole stops nothing: %s", what)
		}

		reported := make(chan leat.Damage, 100)
		l, err = leat.Open(t.Context(), seam.With(leat.Config{Hooks: leat.Hooks{DataDamaged: func(d leat.Damage) { reported <- d }}}, uncompacted))
		require.NoError(t, err, what)
		bad := ""
		for _, name := range names {
			rs, err := readSix(t, l, name)
			if err != nil {
				require.ErrorIs(t, err, leat.ErrCorrupt, what)
				require.Empty(t, bad, "%s: a second topic suffers: %s", what, name)
				bad = name
				continue
			}
			require.Len(t, rs, 6, what)
			fixture.Produce(t, l, name, 0, "new")
		}
		if bad != "" {
			suffered[bad] = true
			d := <-reported
			if d.File != "" { // File is empty if leat's own checksum found the corruption, or Pebble names no file
				require.Equal(t, path.Base(file), path.Base(d.File), what)
			}
			if strings.Contains(d.Err.Error(), "Open has salvaged") { // the report of its holes follows
				d = <-reported
			}
			require.Equal(t, []leat.TopicPartition{{Topic: bad}}, d.Partitions, what)
			require.NoError(t, l.DeleteTopic(t.Context(), bad), what)
			fixture.CreateTopic(t, l, bad, leat.TopicConfig{})
			fixture.Produce(t, l, bad, 0, "new")
		}
		require.NoError(t, l.Close(), what)

		l, err = leat.Open(t.Context(), seam.With(leat.Config{}, uncompacted))
		require.NoError(t, err, what)
		for _, name := range names {
			infos, err := fixture.Topic(t, l, name).PartitionInfos(t.Context())
			require.NoError(t, err, what)
			if name == bad {
				require.EqualValues(t, 1, infos[0].Records, what)
			} else {
				require.EqualValues(t, 7, infos[0].Records, what)
			}
		}
		require.NoError(t, l.Close(), what)
	}
	require.Len(t, suffered, len(names))
}

func readSix(t *testing.T, l *leat.Log, topic string) (rs []leat.Record, _ error) {
	c, err := l.NewConsumer(leat.Assign(topic))
	for err == nil && len(rs) < 6 {
		var more []leat.Record
		more, err = c.Poll(fixture.Context(t), 10)
		rs = append(rs, slices.Clone(more)...)
	}
	return rs, err
}
