package diskfs

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"
)

func TestTableReadsFSReportsFailures(t *testing.T) {
	for name, c := range map[string]struct {
		file     string
		failing  errorfs.OpKind
		opts     []vfs.OpenOption
		reported int
	}{
		"open":                    {file: "1.sst", failing: errorfs.OpOpen, reported: 1},
		"stat":                    {file: "1.sst", failing: errorfs.OpFileStat, reported: 1},
		"read":                    {file: "1.sst", failing: errorfs.OpFileReadAt, reported: 1},
		"open of a second handle": {file: "1.sst", failing: errorfs.OpOpen, opts: []vfs.OpenOption{vfs.SequentialReadsOption}},
		"read of a blob file":     {file: "1.blob", failing: errorfs.OpFileReadAt},
	} {
		t.Run(name, func(t *testing.T) {
			var reported []error
			fs := &TableReadsFS{
				Failed: func(err error) { reported = append(reported, err) },
				FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
					if op.Kind == c.failing {
						return errorfs.ErrInjected
					}
					return nil
				})),
			}
			f, err := fs.Create(c.file, vfs.WriteCategoryUnspecified)
			require.NoError(t, err)
			_, err = f.Write([]byte("data"))
			require.NoError(t, errors.Join(err, f.Close()))

			if f, err = fs.Open(c.file, c.opts...); err == nil {
				_, statErr := f.Stat()
				_, readErr := f.ReadAt(make([]byte, 1), 0)
				err = errors.Join(statErr, readErr, f.Close())
			}
			require.ErrorIs(t, err, errorfs.ErrInjected)
			require.Len(t, reported, c.reported)
		})
	}
}
