package archive

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

func TestNewestLogObjectIsListedFirst(t *testing.T) {
	var names []string
	for _, p := range []position{{epochMax, 0}, {10, 1}, {9, seqMax}, {9, 10}, {9, 9}, {1, 0}} {
		parsed, ok := parseLogName(p.logName())
		require.True(t, ok)
		require.Equal(t, p, parsed)
		names = append(names, p.logName())
	}
	require.True(t, slices.IsSorted(names))
	require.Equal(t, "log/9999999998/999999999999", names[len(names)-1])
}

func TestLargestHeaderFits(t *testing.T) {
	at, now := position{epochMax, seqMax}, time.Unix(1<<33, 999_999_999)
	data, err := encode(at.logName(), header{Seal: sealRestarted, Nonce: strings.Repeat("n", 26), Writer: strings.Repeat("w", 26),
		Identity: identity{Version: 1, ID: strings.Repeat("i", 26), Source: strings.Repeat("s", 64)}, Staging: strings.Repeat("s", 26),
		Through: 1<<64 - 1, Step: -1 << 63, Retention: 1<<63 - 1, Suspect: strings.Repeat("s", 128),
		Name: strings.Repeat("<", NameBytesMax), Mark: 1<<64 - 1, Time: now, Snapshot: at, Restorable: now, Collected: now, After: 1<<64 - 1, Size: min(1<<40, math.MaxInt), Sum: 1<<32 - 1})
	require.NoError(t, err)
	require.LessOrEqual(t, len(data), headerBytesMax)
}

func TestObjectUnderAnotherNameIsCorrupt(t *testing.T) {
	data, err := encode(identityName, identity{Version: 1, ID: "x"})
	require.NoError(t, err)
	_, err = decode(claimName, data, new(identity))
	require.ErrorIs(t, err, bucket.ErrCorrupt)
}

func FuzzDecode(f *testing.F) {
	data, err := encode("name", header{Name: "a", Size: 1})
	require.NoError(f, err)
	f.Add("name", append(data, 0))
	f.Add(position{1, 2}.logName(), []byte("\n"))
	f.Fuzz(func(t *testing.T, name string, data []byte) {
		if rest, err := decode(name, data, new(header)); err == nil {
			require.Less(t, len(rest), len(data))
		}
		if p, ok := parseLogName(name); ok {
			require.Equal(t, name, p.logName())
		}
		if p, ok := parseSnapshotName(name); ok {
			require.Equal(t, name, p.snapshotName())
		}
	})
}
