package integrity

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/wal"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

// Options describe the directory to verify.
type Options struct {
	FS    vfs.FS
	Dir   string
	Names []string // the listing of Dir
	// Pebble has the directory's lock, and the options with which the store will open it.
	Pebble *pebble.Options
	// Read reads the keys without which the store cannot open. The database may lack the contents of the WALs.
	Read func(*pebble.DB) error
}

// Verified is the result of Verify, from which a Watcher continues.
type Verified struct{ manifest extent }

// verifier holds the state of Verify.
type verifier struct {
	Options
	files    [len(affixes)][]uint64 // the numbers of each kind, ascending
	markers  map[fileID]string      // their values
	synced   synced
	manifest fileID
	bytes    int64 // of the manifest's readable prefix
	numbers
}

// Verify checks that Pebble can open a locked directory without losing durable data. It writes nothing. Its
// error matches ErrCorrupt and names the file, or matches ErrNewerFormat, or is that of the file system or of Read.
// It is a *DamagedError if the MANIFEST and the WALs are intact, so that the store can be salvaged.
func Verify(o Options) (_ Verified, err error) {
	v := &verifier{Options: o, markers: make(map[fileID]string)}
	for _, name := range o.Names {
		id, value := parseName(name)
		v.files[id.kind] = append(v.files[id.kind], id.number)
		if value != "" {
			v.markers[id] = value
		}
	}
	for _, numbers := range v.files {
		slices.Sort(numbers)
	}
	v.synced, err = readSynced(o.FS, o.Dir)
	if err != nil {
		return Verified{}, err
	}
	checks := []func() error{v.checkFormat, v.checkManifest, v.checkForeign, v.checkWALs, v.checkDatabase}
	v.manifest, _ = parseName(v.markers[v.newest(kindManifestMarker)])
	if v.manifest.kind != kindManifest {
		checks = []func() error{v.checkFormat, v.checkForeign, v.checkNew}
	}
	for _, check := range checks {
		if err = check(); err != nil {
			break
		}
	}
	return Verified{extent{v.manifest.number, v.bytes}}, err
}

// walNumberGap is how far the number of a WAL without records can be above the MANIFEST's next.
const walNumberGap = 100_000

// checkForeign rejects a file of the program, such as 20261231.log, that Pebble would take for a WAL and delete, or
// for a corrupt marker.
func (v *verifier) checkForeign() error {
	for _, name := range v.Names {
		if strings.HasPrefix(name, "marker.") && strings.Count(name, ".") < 3 { // not marker.NAME.NUMBER.VALUE
			return fmt.Errorf("%s is not a file of the Log, but is named like one; move it out of the directory: %w", name, fs.ErrExist)
		}
		_, _, foreign := wal.ParseLogFilename(name) // also NUMBER-INDEX.log, which the store never creates
		if id, _ := parseName(name); id.kind == kindWAL && name == id.String() {
			foreign = id.number > v.nextFile+walNumberGap
			if foreign {
				s, _ := v.scan(id, 0, nil) // checkWALs reports the error of one that has records
				foreign = s.bytes == 0
			} else if v.synced != (synced{}) && !slices.ContainsFunc(v.synced.wals[:], func(e extent) bool { return e.number == id.number }) {
				foreign = v.isText(id) // the numbers of an old store reach those of 202612.log
			}
		}
		if foreign {
			return fmt.Errorf("%s is not a write-ahead log, but is named like one and would be deleted; move it out of the directory: %w", name, fs.ErrExist)
		}
	}
	return nil
}

// isText reports whether a file begins with text. A WAL begins with a binary header, or with zeros.
func (v *verifier) isText(id fileID) bool {
	f, err := cryptfs.Raw(v.FS).Open(v.path(id)) // the program's own files are not encrypted
	if err != nil {
		return false // checkWALs reports it, if the file is needed
	}
	defer f.Close()
	const headerBytes = 11
	start := make([]byte, 64)
	n, _ := io.ReadFull(f, start) // likewise
	return n > headerBytes && !slices.ContainsFunc(start[:n], func(b byte) bool { return b < ' ' && !strings.ContainsRune("\t\n\r\x1b", rune(b)) })
}

// newest returns the file of a kind with the highest number. The number is 0 if there is none.
func (v *verifier) newest(k kind) fileID {
	if all := v.files[k]; len(all) > 0 {
		return fileID{k, all[len(all)-1]}
	}
	return fileID{kind: k}
}

func (v *verifier) has(id fileID) bool {
	_, ok := slices.BinarySearch(v.files[id.kind], id.number)
	return ok
}

func (v *verifier) path(id fileID) string { return v.FS.PathJoin(v.Dir, id.String()) }

func (v *verifier) checkFormat() error {
	marker := v.newest(kindFormatMarker)
	format, _ := strconv.ParseUint(v.markers[marker], 10, 64) // 0 if there is none
	switch {
	case format > uint64(pebble.FormatNewest):
		return fmt.Errorf("%w: %s indicates database format %d, this version reads up to %d", storetype.ErrNewerFormat, marker, format, uint64(pebble.FormatNewest))
	// The first Open raises the format step by step, and then writes the options.
	case format < uint64(pebble.FormatMinSupported) && len(v.files[kindOptions]) > 0,
		format < uint64(pebble.FormatValueSeparation) && (len(v.files[kindBlob]) > 0 || v.synced != synced{}):
		return corrupt(affixes[kindFormatMarker].prefix+"*", "is missing or stale")
	}
	return nil
}

// checkNew checks a directory without a current MANIFEST, in which Pebble would create a database. The store would
// then delete all other files as unused.
func (v *verifier) checkNew() error {
	values, err := v.FS.List(v.FS.PathJoin(v.Dir, vlog.Dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range slices.Concat(v.Names, values) {
		if id, _ := parseName(name); id.kind == kindValues || name == SyncedName || diskfs.IsTable(name) || IsWAL(name) {
			return corrupt(diskfs.ManifestMarkerPrefix+"*", "is missing, which names the current MANIFEST, but %s exists", name)
		}
	}
	return nil
}

// scan reads a MANIFEST or WAL, of which at least durable bytes must be readable.
func (v *verifier) scan(id fileID, durable int64, record func([]byte)) (scan, error) {
	f, err := v.FS.Open(v.path(id))
	if err != nil {
		return scan{}, err
	}
	s, err := scanRecords(f, id, record)
	if err := errors.Join(err, f.Close()); err != nil {
		return s, fmt.Errorf("reading %s: %w", id, err)
	}
	if s.corrupt || s.bytes < durable {
		return s, corrupt(id, "is corrupt or truncated at byte %d, before the end of its fsynced records", s.bytes)
	}
	return s, nil
}

func (v *verifier) checkManifest() error {
	marker, known := v.newest(kindManifestMarker), v.synced.manifest
	switch {
	case v.manifest.number < known.number:
		return corrupt(marker, "is stale: it names %s, which %s has replaced", v.manifest, fileID{kindManifest, known.number})
	case !v.has(v.manifest):
		return corrupt(v.manifest, "is missing, but %s names it", marker)
	case v.manifest.number > known.number:
		known.bytes = 0
	}
	s, err := v.scan(v.manifest, known.bytes, v.numbers.apply)
	v.bytes = s.bytes
	if err == nil && v.nextFile == 0 {
		return corrupt(v.manifest, "has no readable record")
	}
	return err
}

// checkWALs checks the WALs that are not flushed.
func (v *verifier) checkWALs() error {
	durable := make(map[uint64]int64)
	for _, e := range v.synced.wals {
		if id := (fileID{kindWAL, e.number}); e.number >= max(v.firstWAL, 1) && !v.has(id) {
			return corrupt(id, "is missing, and is a write-ahead log that was not flushed")
		}
		durable[e.number] = e.bytes
	}
	for _, n := range v.files[kindWAL] {
		if n < v.firstWAL {
			continue
		}
		id := fileID{kindWAL, n}
		s, err := v.scan(id, durable[n], nil)
		if err != nil {
			return err
		}
		if !s.closed && id != v.newest(kindWAL) { // a WAL is closed and fsynced before the next is created
			return corrupt(id, "is corrupt or truncated at byte %d, or %s has lost the record of its flush", s.bytes, v.manifest)
		}
	}
	return nil
}

// checkDatabase opens the database read-only. Replaying the WALs would take as long as the real Open, so it
// does that only to confirm a failure: they may delete the unreadable keys.
func (v *verifier) checkDatabase() error {
	flushed := slices.DeleteFunc(slices.Clone(v.Names), IsWAL)
	if v.openReadOnly(flushed) == nil {
		return nil
	}
	return v.openReadOnly(v.Names)
}

func (v *verifier) openReadOnly(names []string) (err error) {
	// The options hold no data. Pebble would only compare them with its own, and fail if they were damaged.
	view := &listedFS{FS: v.FS, names: slices.DeleteFunc(slices.Clone(names), IsOptions), opened: "marker.*"}
	defer func() {
		if r := recover(); r != nil {
			err = corrupt(view.opened, "cannot be decoded: %v", r)
		}
	}()
	blobs := &BlobFS{FS: view, Damaged: func(string, error) {}}
	o := v.Pebble.Clone()
	o.FS, o.ReadOnly, o.DisableConsistencyCheck, o.Experimental.FileCacheShards = blobs, true, true, 1
	o.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}}
	db, err := pebble.Open(v.Dir, o)
	switch {
	case errors.As(err, new(*fs.PathError)), errors.As(err, new(syscall.Errno)): // no evidence of corruption
		return err
	case err != nil:
		return corrupt(view.opened, "cannot be loaded: %w", err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	if err := v.checkTables(db); err != nil {
		return err
	}
	if err = v.Read(db); !IsCorruption(err) {
		return err
	}
	damaged := DamagedTable(v.FS, v.Dir, err)
	if damaged == "" {
		return corrupt(view.opened, "has unreadable metadata: %w", err)
	}
	name := v.FS.PathBase(damaged)
	return &DamagedError{Files: []string{name}, err: corrupt(name, "has unreadable metadata: %w", err)}
}

// checkTables compares the sstables and blob files with the MANIFEST.
func (v *verifier) checkTables(db *pebble.DB) error {
	live, version := make(map[fileID]uint64, len(v.Names)), db.DebugCurrentVersion()
	for _, level := range version.Levels {
		for t := range level.All() {
			live[fileID{kindTable, uint64(t.TableBacking.DiskFileNum)}] = t.TableBacking.Size
		}
	}
	for b := range version.BlobFiles.All() {
		live[fileID{kindBlob, uint64(b.Physical.FileNum)}] = b.Physical.Size
	}
	damaged := &DamagedError{Incomplete: true}
	for id, size := range live {
		err := v.checkSize(id, size)
		if errors.Is(err, storetype.ErrCorrupt) {
			damaged.Files, damaged.err = append(damaged.Files, id.String()), err
		} else if err != nil {
			return err
		}
	}
	if len(damaged.Files) > max(1, len(live)/2) { // the device is away, or a copy has only begun
		return damaged.err
	}
	if err := v.checkUnlisted(live); err != nil || damaged.err == nil {
		return err
	}
	return damaged
}

func (v *verifier) checkSize(id fileID, size uint64) error {
	if !v.has(id) {
		return corrupt(id, "is missing, but %s lists it", v.manifest)
	}
	if id.kind == kindBlob {
		return nil // a truncated blob file fails only the reads that need it
	}
	info, err := v.FS.Stat(v.path(id))
	if err == nil && uint64(info.Size()) != size {
		return corrupt(id, "has %d bytes, but %s lists it with %d", info.Size(), v.manifest, size)
	}
	return err
}

// checkUnlisted checks that the sstables that Pebble will delete are redundant. It detects a MANIFEST without its last
// records in a directory without SyncedName, such as a checkpoint.
//
// The output of an unfinished compaction is redundant because its inputs exist, and that of an unfinished flush
// because its WAL exists. That WAL has the number firstWAL, or Open created it just before the options.
func (v *verifier) checkUnlisted(live map[fileID]uint64) error {
	wals, upTo := v.files[kindWAL], max(v.firstWAL, v.newest(kindOptions).number)
	if v.synced.manifest.number == v.manifest.number || slices.ContainsFunc(wals, func(n uint64) bool { return v.firstWAL <= n && n <= upTo }) {
		return nil
	}
	// A crash during Open can leave older sstables, and only flushed WALs or none. That flush has begun a new MANIFEST,
	// whose predecessor Pebble keeps. A checkpoint has neither a predecessor nor obsolete sstables.
	checkpoint := len(wals) == 0 && len(v.files[kindManifest]) == 1
	for _, n := range v.files[kindTable] {
		if id := (fileID{kindTable, n}); live[id] == 0 && (n >= v.nextFile || checkpoint) {
			return corrupt(v.manifest, "is stale or has lost its records from byte %d: it does not list %s, and no write-ahead log has that data", v.bytes, id)
		}
	}
	return nil
}

// listedFS shows a read-only database, which uses one goroutine, a given listing of its directory.
type listedFS struct {
	vfs.FS
	names  []string
	opened string // the base name of the file that was opened last
}

func (l *listedFS) List(string) ([]string, error) { return slices.Clone(l.names), nil }

func (l *listedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	l.opened = l.PathBase(name)
	return l.FS.Open(name, opts...)
}

func (l *listedFS) Unwrap() vfs.FS { return l.FS }
