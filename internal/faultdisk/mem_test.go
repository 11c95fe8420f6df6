package faultdisk

import (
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
