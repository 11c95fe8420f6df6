package faultdisk

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestQuotaAccountsForFiles(t *testing.T) {
	d := New(1)
	d.SetCapacity(100)
	d.UseUnixRules()
	fs := d.FS()
	a, err := fs.Create("a", "")
	require.NoError(t, err)
	require.NoError(t, a.Preallocate(0, 60))
	require.NoError(t, fs.Link("a", "link"))
	require.NoError(t, fs.Rename("a", "b"))
	require.EqualValues(t, 60, d.Used())

	d.Occupy()
	usage, err := fs.GetDiskUsage("")
	require.NoError(t, err)
	require.Zero(t, usage.AvailBytes)
	n, err := a.Write(make([]byte, 70))
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.Equal(t, 60, n, "preallocated space can be written")
	d.Vacate()
	_, err = a.Write(make([]byte, 10))
	require.NoError(t, err)
	require.NoError(t, a.Close())

	d.Crash(100)
	require.EqualValues(t, 70, d.Used())
	require.NoError(t, d.FS().Remove("b"))
	require.EqualValues(t, 70, d.Used())
	require.NoError(t, d.FS().Remove("link"))
	require.Zero(t, d.Used())
}
