package backup_test

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/sim/faultdisk"
)

// TestCheckpointWithoutHardLinks creates checkpoints of a standalone Log and, twice, of a node, on
// file systems that reject link(2) in different ways.
func TestCheckpointWithoutHardLinks(t *testing.T) {
	t.Parallel()
	for _, errno := range []syscall.Errno{syscall.EPERM, syscall.EACCES, syscall.ENOTSUP} {
		for _, node := range []bool{false, true} {
			t.Run(fmt.Sprintf("%v, node %t", errno, node), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					fsys := errorfs.Wrap(faultdisk.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
						if op.Kind == errorfs.OpLink {
							return &os.LinkError{Op: "link", New: op.Path, Err: errno}
						}
						return nil
					}))
					source := open(t, logConfig(t, fsys, "source", node))
					_, err := source.CreateTopic(t.Context(), "t", leat.TopicConfig{})
					require.NoError(t, err)
					p, err := source.NewProducer()
					require.NoError(t, err)
					for i, value := range []string{strings.Repeat("large", 100<<10), "small"} {
						_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte(value)})
						require.NoError(t, err)
						if node || i == 1 {
							require.NoError(t, source.Checkpoint(t.Context(), "copy"))
						}
					}
					_, err = fsys.Stat("copy.unfinished")
					require.ErrorIs(t, err, fs.ErrNotExist)
					require.Equal(t, map[string][]string{"t": {"0@0=largelarge", "0@1=small"}}, (&disk{FS: fsys}).records(t))
				})
			})
		}
	}
}

// A file of the replaced backup that is in use delays its removal, but fails no backup.
func TestRunWhileOldFileIsOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, c := newDisk(), new(cluster)
		log := &c.add("t", 1).logs[0]
		d.mustRun(t, c)
		require.NoError(t, d.Link("copy/"+backup.Mark, "held"))
		held, err := d.Open("held")
		require.NoError(t, err)
		for _, value := range []string{"a", "b"} {
			log.append(t, nobody, value)
			d.mustRun(t, c)
		}
		require.NoError(t, held.Close())
		d.mustRun(t, c)
		names, err := d.List("")
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"copy", "copy.lock", "held"}, names)
		require.Equal(t, map[string][]string{"t": {"0@0=a", "0@1=b"}}, d.records(t))
	})
}
