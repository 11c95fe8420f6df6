package cryptfs

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// The names of the key files. Pebble takes the first for the marker of a newer format, so a release without this package
// rejects the directory.
const (
	markerName = "marker.format-version.999999.999"
	keysName   = "ENCRYPTION-KEYS"
	// tempName is a key file while it is written.
	tempName = keysName + ".new"

	// keyFileBytesMax has room for daily rotations over a thousand years.
	keyFileBytesMax = 16 << 20
)

var keyFiles = [...]string{markerName, keysName}

// IsKeyFile reports whether a name is that of a key file. An FS does not list such names.
func IsKeyFile(name string) bool { return name == markerName || name == keysName || name == tempName }

// Options configure Open.
type Options struct {
	Keys Keys
	// IsData reports whether a name in the directory shows that it is in use.
	IsData func(name string) bool
	// ReadOnly keeps Open from creating, repairing and rotating the key files. It does not affect the FS.
	ReadOnly bool
	// Logger may be nil.
	Logger *slog.Logger
}

// Open returns the file system through which dir is used: an FS, or fsys itself if there are no keys. Unless o.ReadOnly is set,
// the caller must have locked dir. If the keys do not fit, Open changes nothing and returns ErrKey.
func Open(fsys vfs.FS, dir string, o Options) (vfs.FS, error) {
	if o.Keys == nil {
		return fsys, RejectEncrypted(fsys, dir)
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	c := newFS(Raw(fsys), o.Keys)
	names, err := c.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	current, err := c.load(dir, names)
	if err != nil {
		return nil, err
	}
	isNew := c.sealed == nil
	if i := slices.IndexFunc(names, o.IsData); isNew && i >= 0 {
		return nil, cmp.Or(RejectLostKeys(c.FS, dir),
			fmt.Errorf(`%w: a key is configured, but the directory is not encrypted and has data, such as %s; encrypt it with "leat convert"`, ErrKey, names[i]))
	}
	if o.ReadOnly {
		return c, nil
	}

	id := keyID(o.Keys[0])
	logger := o.Logger.With("dir", dir, "key_id", hex.EncodeToString(id))
	rotates := !isNew && !bytes.Equal(c.sealed.keyID(), id)
	if isNew || rotates {
		c.dataKeys = append(c.dataKeys, random(keyBytes)...)
		c.sealed, current = seal(o.Keys[0], c.dataKeys), 0
	}
	// No file uses a new data key before both key files have it. Either of them is therefore enough at any time.
	if current < len(keyFiles) {
		err = WriteKeys(c, dir)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("writing %s: %w", keysName, err)
	case rotates:
		logger.Info("encryption key of the directory was rotated")
	case !isNew && current < len(keyFiles):
		logger.Warn("key file was restored from its copy")
	default:
		logger.Info("directory is encrypted")
	}
	return c, nil
}

// RejectEncrypted returns ErrKey if fsys lists the key files of dir, and so would read its files without decrypting them.
func RejectEncrypted(fsys vfs.FS, dir string) error {
	names, _ := fsys.List(dir) // the caller's next step reports a directory that cannot be listed
	_, err := (&FS{FS: fsys}).load(dir, names)
	return err
}

// RejectLostKeys is for a directory without key files. It returns ErrKey if the directory is encrypted all the same, as after a
// copy of only some of its files.
func RejectLostKeys(fsys vfs.FS, dir string) error {
	names, _ := fsys.List(dir) // what cannot be read is no evidence
	for _, name := range names {
		if !strings.HasPrefix(name, "MANIFEST-") {
			continue
		}
		start, _ := readStart(fsys, fsys.PathJoin(dir, name), int64(len(fileMagic)))
		if string(start) == fileMagic {
			return fmt.Errorf("%w: the directory is encrypted, but has lost its file %s; put that back", ErrKey, keysName)
		}
	}
	return nil
}

// load reads the newest data keys from the key files among names, and returns how many of the files have them.
func (c *FS) load(dir string, names []string) (current int, err error) {
	var unreadable error
	for _, name := range keyFiles {
		if !slices.Contains(names, name) {
			continue
		}
		s, err := readKeyFile(c.FS, c.PathJoin(dir, name))
		if err != nil {
			unreadable = errors.Join(unreadable, err)
			continue
		}
		// An intact file that cannot be unsealed may be the only one with the right keys, for example if the other was copied
		// from another directory. It must not be repaired.
		dataKeys, err := s.unseal(c.userKeys)
		if err != nil {
			return 0, err
		}
		switch {
		case !bytes.HasPrefix(dataKeys, c.dataKeys) && !bytes.HasPrefix(c.dataKeys, dataKeys):
			return 0, fmt.Errorf("%w: %s and %s are from different directories; remove the one that was copied here", ErrKey, keysName, markerName)
		case len(dataKeys) > len(c.dataKeys): // the first file, or the newer one of an interrupted rotation
			c.dataKeys, c.sealed, current = dataKeys, s, 1
		case bytes.Equal(s, c.sealed):
			current++
		}
	}
	if c.sealed == nil && unreadable != nil {
		// Not %w: callers discard a directory whose error matches fs.ErrNotExist or storetype.ErrCorrupt.
		return 0, fmt.Errorf("%w: the directory is encrypted, but its key files cannot be read: %v", ErrKey, unreadable)
	}
	return current, nil
}

func readKeyFile(fsys vfs.FS, path string) (sealed, error) {
	b, err := readStart(fsys, path, keyFileBytesMax)
	if err == nil && !sealed(b).isIntact() {
		err = fmt.Errorf("%s is damaged", path)
	}
	return b, err
}

func readStart(fsys vfs.FS, path string, limit int64) ([]byte, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(io.LimitReader(f, limit))
	return b, errors.Join(err, f.Close())
}

// WriteKeys durably stores the data keys of fsys in dir, which can then have links to its files. It does nothing if fsys
// does not encrypt.
func WriteKeys(fsys vfs.FS, dir string) error {
	c := find(fsys)
	if c == nil || c.sealed == nil {
		return nil
	}
	if err := diskfs.MakeDir(c.FS, dir); err != nil {
		return err
	}
	temp := c.PathJoin(dir, tempName)
	for _, name := range keyFiles {
		f, err := c.FS.Create(temp, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		_, err = f.Write(bytes.Clone(c.sealed)) // Write may change its argument
		err = errors.Join(err, f.Sync(), f.Close())
		if err == nil {
			err = c.Rename(temp, c.PathJoin(dir, name))
		}
		if err == nil {
			err = diskfs.SyncDir(c.FS, dir)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// RemoveUnusedKeys removes the key files of dir unless it has data. fsys must not be used afterwards.
func RemoveUnusedKeys(fsys vfs.FS, dir string, isData func(name string) bool) error {
	names, err := fsys.List(dir)
	if err != nil || slices.ContainsFunc(names, isData) {
		return err
	}
	// The data must be durably gone before its keys are.
	if err := diskfs.SyncDir(fsys, dir); err != nil {
		return err
	}
	return errors.Join(fsys.Remove(fsys.PathJoin(dir, keysName)), fsys.Remove(fsys.PathJoin(dir, markerName)))
}
