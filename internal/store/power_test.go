package store

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

// unorderedFS calls crash before each directory sync, with clones for several possible power losses
// at that moment. A power loss may keep any subset of the entries added to or removed from a
// directory since its last sync.
type unorderedFS struct {
	*faultdisk.Mem
	crash func(*faultdisk.Mem)

	mu      sync.Mutex
	rng     *rand.Rand
	removed map[string][]string // by directory
}

func (u *unorderedFS) Remove(name string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	err := u.Mem.Remove(name)
	if dir := u.PathDir(name); err == nil {
		u.removed[dir] = append(u.removed[dir], name)
	}
	return err
}

func (u *unorderedFS) OpenDir(name string) (vfs.File, error) {
	f, err := u.Mem.OpenDir(name)
	return &unorderedDir{f, u, name}, err
}

type unorderedDir struct {
	vfs.File
	fs   *unorderedFS
	name string
}

func (d *unorderedDir) Sync() error {
	u := d.fs
	u.mu.Lock()
	defer u.mu.Unlock()
	for range 20 {
		c := u.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: u.rng})
		for _, names := range u.removed {
			for _, name := range names {
				if _, err := c.Stat(name); err == nil && u.rng.IntN(2) == 0 {
					if err := c.Remove(name); err != nil {
						return err
					}
				}
			}
		}
		u.crash(c)
	}
	delete(u.removed, strings.TrimSuffix(d.name, "/"))
	return d.File.Sync()
}

// quiet is a Pebble logger that discards info messages.
type quiet struct{ pebble.Logger }

func (quiet) Infof(string, ...any) {}

// TestPowerLossAtDirectorySyncs interrupts Open, Close and Checkpoint at each directory sync. The
// result must open with all earlier data.
func TestPowerLossAtDirectorySyncs(t *testing.T) {
	testenv.Sequential(t)
	disk := faultdisk.NewMem()
	rng := rand.New(rand.NewPCG(1, 2))
	var a acks
	crashes := 0
	view := func(t *testing.T, fs db.FS, dir string) db.FS {
		fs, err := db.UnsealForWrite(fs, dir, testenv.Keys(), nil)
		require.NoError(t, err)
		return fs
	}
	check := func(t *testing.T, fs db.FS, dir string) {
		s, err := Open(db.Options{Dir: dir, FS: view(t, fs, dir)})
		if err != nil {
			names, _ := fs.List(dir) // only for the failure message
			require.NoError(t, err, "%v", names)
		}
		a.require(t, s)
		require.NoError(t, s.Close())
	}
	step := func(name string, do func(t *testing.T, fs db.FS)) {
		t.Run(name, func(t *testing.T) {
			var copies []*faultdisk.Mem
			do(t, &unorderedFS{
				Mem: disk, rng: rng, removed: make(map[string][]string),
				crash: func(c *faultdisk.Mem) { copies = append(copies, c) },
			})
			require.NotEmpty(t, copies)
			for i, c := range copies {
				if i%testenv.Size(11, 1) != 0 {
					continue
				}
				check(t, c, "log")
				if _, err := c.Stat("copy"); err == nil {
					check(t, c, "copy")
				}
			}
			crashes += len(copies)
		})
	}
	open := func(t *testing.T, fs db.FS) *Store {
		s, err := Open(db.Options{Dir: "log", FS: view(t, fs, "log")})
		require.NoError(t, err)
		return s
	}
	step("a new directory", func(t *testing.T, fs db.FS) { require.NoError(t, open(t, fs).Close()) })

	disk = faultdisk.NewMem()
	old, err := pebble.Open("log", &pebble.Options{FS: view(t, disk, "log"), FormatMajorVersion: pebble.FormatMinSupported, Logger: quiet{}})
	require.NoError(t, err)
	require.NoError(t, old.Set(keys.Meta(db.FormatKey), []byte{db.FormatVersion}, pebble.Sync))
	require.NoError(t, old.Close())
	step("a database of an earlier format", func(t *testing.T, fs db.FS) { require.NoError(t, open(t, fs).Close()) })

	for i := range 3 {
		s, p := openPartition(t, db.Options{Dir: "log", FS: view(t, disk, "log")})
		for j := range 5 {
			v := fmt.Sprint(i, j)
			a.add(1, appendTo(t, p, sealed(t, -1, -1, -1, 1, v)), v)
		}
		crashed := disk.CrashClone(vfs.CrashCloneCfg{}) // there is a log to replay
		require.NoError(t, s.Close())
		disk = crashed
		step(fmt.Sprint("opened again ", i), func(t *testing.T, fs db.FS) { require.NoError(t, open(t, fs).Close()) })
	}
	step("a checkpoint", func(t *testing.T, fs db.FS) {
		s := open(t, fs)
		require.NoError(t, s.Checkpoint("copy"))
		require.NoError(t, s.Close())
	})
	t.Log(crashes, "power losses")
}
