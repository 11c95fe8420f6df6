// Package convert encrypts or decrypts a stopped data directory, by a copy into a new one. A directory is never partly
// encrypted: some files are never rewritten, so their plaintext would stay.
package convert

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/inuse"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/store/volume"
)

const (
	// unfinishedSuffix ends the name of the new directory until it is complete.
	unfinishedSuffix = ".converting"
	bufferBytes      = 1 << 20
)

// Options configure Run.
type Options struct {
	FS       db.FS
	From, To string
	// Keys decrypt From if it is encrypted. The first encrypts To, unless Decrypt is set.
	Keys     cryptfs.Keys
	Decrypt  bool
	Progress func(done, total int64)
}

// Run is leat.Convert.
func Run(ctx context.Context, o Options) (skipped []string, err error) {
	lock, err := db.ShareDir(o.FS, o.From)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, &engine.DirectoryError{Dir: o.From, Rule: "directory does not exist"}
	} else if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	c := &conversion{Options: o}
	if err := c.resolvePaths(); err != nil {
		return nil, err
	}
	if err := c.openSource(); err != nil {
		return nil, err
	}
	skipped, err = c.plan()
	if err != nil {
		return nil, err
	}
	unfinished, retrying := c.To+unfinishedSuffix, inuse.Retrying(c.FS)
	err = retrying.RemoveAll(unfinished) // left by a crash
	if err == nil {
		err = c.copyAll(ctx, unfinished)
	}
	if err == nil {
		err = retrying.Rename(unfinished, c.To)
	}
	if volume.IsNoSpace(err) {
		err = fmt.Errorf("%w: %s needs %d bytes: %w", storetype.ErrDiskFull, c.To, c.total, err)
	}
	if err != nil {
		return nil, errors.Join(err, retrying.RemoveAll(unfinished))
	}
	return skipped, diskfs.SyncDir(c.FS, c.FS.PathDir(c.To))
}

type conversion struct {
	Options
	source      db.FS    // decrypts From
	dirs, files []string // relative to From; a directory precedes its contents
	done, total int64
}

func (c *conversion) resolvePaths() (err error) {
	c.From, err = db.RealPath(c.FS, c.From)
	if err == nil {
		c.To, err = db.ResolvePath(c.FS, c.To)
	}
	if err != nil {
		return err
	}
	_, err = c.FS.Stat(c.To)
	if err == nil {
		return &engine.DirectoryError{Dir: c.To, Rule: "directory exists; a conversion never replaces data"}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	// The unfinished directory is removed first, and the user removes From in the end.
	if backup.IsWithin(c.From, c.To+unfinishedSuffix) || backup.IsWithin(c.To, c.From) {
		return &engine.DirectoryError{Dir: c.To, Rule: "directory overlaps the one to convert; specify another"}
	}
	return nil
}

func (c *conversion) openSource() (err error) {
	c.source = c.FS
	if cryptfs.RejectEncrypted(c.FS, c.From) != nil {
		c.source, err = db.Unseal(c.FS, c.From, c.Keys)
		return err
	}
	err = cryptfs.RejectLostKeys(c.FS, c.From)
	if err == nil && c.Decrypt {
		err = &engine.DirectoryError{Dir: c.From, Rule: "directory is not encrypted"}
	}
	return err
}

// plan lists what to copy. It returns the names in From that are not part of the Log.
func (c *conversion) plan() (skipped []string, err error) {
	names, err := c.source.List(c.From)
	if err != nil {
		return nil, err
	}
	slices.Sort(names)
	for _, name := range names {
		switch {
		case salvage.IsCopy(name), db.IsRestore(name):
			err = &engine.DirectoryError{Dir: c.From, Rule: fmt.Sprintf("directory has %q; finish the interrupted restore or salvage as it was begun, or restore into a new directory", name)}
		case integrity.IsDatabase(name), slices.Contains([]string{vlog.Dir, "raft", "staged", backup.Mark, backup.DefaultsFile}, name):
			err = c.add(name)
		case name == "LOCK", name == db.UploadDir, strings.HasPrefix(name, "RESERVE-"): // Open creates these again
		default:
			skipped = append(skipped, name)
		}
		if err != nil {
			return nil, err
		}
	}
	if !slices.ContainsFunc(c.files, integrity.IsDatabase) {
		return nil, &engine.DirectoryError{Dir: c.From, Rule: "directory contains no Log"}
	}
	return skipped, nil
}

// add adds a file, or a directory with its contents.
func (c *conversion) add(name string) error {
	path := c.FS.PathJoin(c.From, name)
	info, err := c.source.Stat(path)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		c.files, c.total = append(c.files, name), c.total+info.Size()
		return nil
	}
	c.dirs = append(c.dirs, name)
	names, err := c.source.List(path)
	for i := 0; err == nil && i < len(names); i++ {
		err = c.add(filepath.Join(name, names[i]))
	}
	return err
}

func (c *conversion) copyAll(ctx context.Context, dir string) error {
	err := diskfs.MakeDir(c.FS, dir)
	target := c.FS
	if err == nil && !c.Decrypt {
		target, err = db.UnsealForWrite(c.FS, dir, c.Keys, nil)
	}
	if err != nil {
		return err
	}
	for _, name := range c.dirs {
		if err := diskfs.MakeDir(target, c.FS.PathJoin(dir, name)); err != nil {
			return err
		}
	}
	buf := make([]byte, bufferBytes)
	c.Progress(0, c.total)
	for _, name := range c.files {
		if err := c.copyFile(ctx, c.FS.PathJoin(c.From, name), target, c.FS.PathJoin(dir, name), buf); err != nil {
			return err
		}
	}
	for _, name := range append(c.dirs, "") {
		err = errors.Join(err, diskfs.SyncDir(target, c.FS.PathJoin(dir, name)))
	}
	return err
}

func (c *conversion) copyFile(ctx context.Context, from string, target db.FS, to string, buf []byte) (err error) {
	in, err := c.source.Open(from)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()
	out, err := target.Create(to, "convert")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	for ctx.Err() == nil {
		n, err := io.CopyBuffer(struct{ io.Writer }{out}, io.LimitReader(in, bufferBytes), buf) // the struct hides ReadFrom
		if err != nil {
			return err
		}
		if n == 0 {
			return out.Sync()
		}
		c.done += n
		c.Progress(c.done, c.total)
	}
	return ctx.Err()
}
