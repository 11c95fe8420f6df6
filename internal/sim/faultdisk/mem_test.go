package faultdisk

import (
	"errors"
	"strconv"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// CrashClone must not deadlock with concurrent links.
func TestCrashCloneDuringLinks(t *testing.T) {
	m := NewMem()
	f, err := m.Create("f", vfs.WriteCategoryUnspecified)
	require.NoError(t, err)
	require.NoError(t, f.Close())
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range 20_000 {
			if err := m.Link("f", strconv.Itoa(i)); err != nil {
				t.Error(err)
			}
			if err := m.Remove(strconv.Itoa(i)); err != nil {
				t.Error(err)
			}
		}
	})
	for range 2_000 {
		m.CrashClone(vfs.CrashCloneCfg{})
	}
	wg.Wait()
}

func TestMemHasWindowsRules(t *testing.T) {
	closing := func(f vfs.File, err error) error {
		if err != nil {
			return err
		}
		return f.Close()
	}
	for name, change := range map[string]func(m *Mem) error{
		"remove":               func(m *Mem) error { return m.Remove("/d/f") },
		"remove link":          func(m *Mem) error { return m.Remove("moved/link") },
		"remove link's parent": func(m *Mem) error { return m.RemoveAll("moved") },
		"rename":               func(m *Mem) error { return m.Rename("d/f", "g") },
		"rename parent":        func(m *Mem) error { return m.Rename("d", "g") },
		"replace":              func(m *Mem) error { return m.Rename("other", "d/f") },
		"create":               func(m *Mem) error { return closing(m.Create("d/f", "")) },
		"reuse":                func(m *Mem) error { return closing(m.ReuseForWrite("d/f", "g", "")) },
	} {
		m := NewMem()
		require.NoError(t, errors.Join(m.MkdirAll("d", 0o755), m.MkdirAll("e", 0o755), closing(m.Create("other", ""))))
		f, err := m.Create("d/f", "")
		require.NoError(t, errors.Join(err, m.Link("d/f", "e/link"), m.Rename("e", "moved")))
		require.ErrorIs(t, change(m), sharingViolation{}, name)
		require.NoError(t, errors.Join(f.Close(), change(m)), name)
	}
}
