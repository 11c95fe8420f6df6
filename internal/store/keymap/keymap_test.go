package keymap

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// memFiles creates in-memory files.
type memFiles struct {
	created, open int
	// damage, if not nil, may change a file after each write.
	damage func(file int, data []byte) []byte
}

type memFile struct {
	fs     *memFiles
	number int
	data   []byte
}

func (fs *memFiles) create() (File, error) {
	fs.created++
	fs.open++
	return &memFile{fs: fs, number: fs.created}, nil
}

func (f *memFile) Write(p []byte) (int, error) {
	if f.data = append(f.data, p...); f.fs.damage != nil {
		f.data = f.fs.damage(f.number, f.data)
	}
	return len(p), nil
}

func (f *memFile) ReadAt(p []byte, at int64) (int, error) {
	return bytes.NewReader(f.data).ReadAt(p, at)
}

func (f *memFile) Close() error {
	f.fs.open--
	return nil
}

func noPause() error { return nil }

func randomKeys(records, keys int) (log [][]byte) {
	r := rand.New(rand.NewPCG(1, 2))
	for range records {
		log = append(log, fmt.Append(nil, r.IntN(keys)))
	}
	return log
}

// dedupe runs a Map over the keys of a log with gaps, and checks every answer up to the first error.
func dedupe(t *testing.T, m *Map, log [][]byte, pause func() error) (err error) {
	defer func() { err = errors.Join(err, m.Close()) }()
	offset := func(i int) base.Offset { return base.Offset(i * i) }
	last := map[string]int{}
	for n := range log {
		i := (n + len(log)/3) % len(log) // the oldest records come last, as in a compaction
		for !m.Reserve(1) {
			if err := m.Spill(); err != nil {
				return err
			}
		}
		m.Put(log[i], offset(i))
		last[string(log[i])] = max(last[string(log[i])], i)
	}
	if err := m.Merge(pause); err != nil {
		return err
	}
	for i, key := range log {
		superseded, err := m.Superseded(key, offset(i))
		if err != nil {
			return err
		}
		if superseded != (last[string(key)] > i) {
			t.Fatalf("record %d: superseded is %v, the last of its key is %d", i, superseded, last[string(key)])
		}
	}
	return nil
}

func TestMapFindsLastRecords(t *testing.T) {
	for _, c := range []struct {
		name               string
		records, keys      int
		expected           int64
		limitBytes         int64
		filesMin, filesMax int
	}{
		{"empty", 0, 1, 0, 1, 0, 0},
		{"fits", 2000, 40, 2000, 1, 0, 0},
		{"grows", 2000, 1000, 1, 1 << 20, 0, 0},
		{"one merge", 5000, 3000, 5000, 24 << 10, 2, 2},
		{"several merges", 5000, 3000, 5000, 1, 5, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			var fs memFiles
			require.NoError(t, dedupe(t, New(c.expected, c.limitBytes, fs.create), randomKeys(c.records, c.keys), noPause))
			require.GreaterOrEqual(t, fs.created, c.filesMin)
			require.LessOrEqual(t, fs.created, c.filesMax)
			require.Zero(t, fs.open)
		})
	}
}

func TestMapMemory(t *testing.T) {
	m := New(1<<62, 1<<20, nil)
	require.LessOrEqual(t, len(m.slots)*EntryBytes, 1<<20)
	require.LessOrEqual(t, m.layout.fanIn*m.layout.blockBytes, 1<<20/4)
	require.Less(t, len(New(10, 1<<20, nil).slots), 100)
}

func TestMergeStopsAtPause(t *testing.T) {
	stop := errors.New("stop")
	for at := 1; ; at++ {
		var fs memFiles
		pauses := 0
		err := dedupe(t, New(3000, 1, fs.create), randomKeys(3000, 3000), func() error {
			if pauses++; pauses == at {
				return stop
			}
			return nil
		})
		require.Zero(t, fs.open)
		if pauses < at {
			require.NoError(t, err)
			require.Greater(t, pauses, 1)
			return
		}
		require.ErrorIs(t, err, stop)
		require.NotErrorIs(t, err, ErrSpill)
	}
}

func TestSkipToPauses(t *testing.T) {
	const keys = 20_000
	m := New(keys, 24<<10, new(memFiles).create)
	for i := range base.Offset(keys) {
		for !m.Reserve(1) {
			require.NoError(t, m.Spill())
		}
		m.Put(fmt.Append(nil, i), i)
	}
	require.NoError(t, m.Merge(noPause))
	pauses := 0
	require.NoError(t, m.SkipTo(keys-1, func() error { pauses++; return nil }))
	require.Positive(t, pauses)
	superseded, err := m.Superseded(fmt.Append(nil, keys-1), keys-1)
	require.NoError(t, err)
	require.False(t, superseded)
	require.NoError(t, m.Close())
}

// A corrupt block of any file causes an error, never a wrong answer.
func TestMapDetectsCorruption(t *testing.T) {
	log := randomKeys(400, 1000)
	var intact memFiles
	require.NoError(t, dedupe(t, New(400, 1, intact.create), log, noPause))
	const second = minBlockBytes
	damages := map[string]func([]byte) []byte{
		"lost block":      func(b []byte) []byte { clear(b[second:]); return b },
		"misplaced block": func(b []byte) []byte { copy(b[second:], b); return b },
		"short write":     func(b []byte) []byte { return b[:len(b)-1] },
	}
	for _, at := range []int{0, 3, 4, 7, 8, 9, 30, minBlockBytes - 1} {
		damages[fmt.Sprint("flipped byte ", at)] = func(b []byte) []byte { b[second+at] ^= 1; return b }
	}
	for name, damage := range damages {
		for target := 1; target <= intact.created; target++ {
			fs := memFiles{damage: func(file int, b []byte) []byte {
				if file == target && len(b) == 2*minBlockBytes {
					return damage(b)
				}
				return b
			}}
			require.ErrorIs(t, dedupe(t, New(400, 1, fs.create), log, noPause), ErrSpill, "%s in file %d", name, target)
			require.Zero(t, fs.open)
		}
	}
}

// FuzzRunFile reads a block with a valid checksum and arbitrary entries.
func FuzzRunFile(f *testing.F) {
	f.Add([]byte{1, 2, 3}, false)
	f.Add([]byte{1, 0, 0, 0, 0, 0, 0, 0, 9, 1, 0x80}, true)
	f.Fuzz(func(t *testing.T, entries []byte, keyed bool) {
		file, err := newLayout(1, new(memFiles).create).newFile(keyed)
		require.NoError(t, err)
		file.block = append(file.block, entries[:min(len(entries), minBlockBytes-blockHeaderBytes)]...)
		require.NoError(t, file.endRun())
		if err := file.each(0, 1, nil, func(entry) error { return nil }); err != nil {
			require.ErrorIs(t, err, ErrSpill)
		}
	})
}
