package salvage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/blob"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// standInSuffix ends the name of a stand-in until it replaces its sstable.
const standInSuffix = ".standin"

// Plan is what remains to be done for a copy that has its stand-ins.
type Plan struct {
	// Files are the damaged files that the database was using.
	Files []string

	standIns []uint64 // their file numbers
	doubts   spans
}

// StandIn gives the closed copy in dir stand-ins, so that Pebble never reads the named files. o must have the copy's lock.
//
// A stand-in has the name of the sstable that it replaces, and its entries have the same sequence numbers. It therefore
// hides the same older keys, and is hidden by the same newer ones.
func StandIn(ctx context.Context, fsys vfs.FS, dir string, o *pebble.Options, damaged []string) (*Plan, error) {
	o = o.Clone()
	o.FS, o.ReadOnly, o.DisableConsistencyCheck, o.DisableTableStats = fsys, true, true, true
	db, err := pebble.Open(dir, o)
	if err != nil {
		return nil, err
	}
	p := new(Plan)
	if err := errors.Join(p.writeStandIns(ctx, db, o, dir, damaged), db.Close()); err != nil {
		return nil, err
	}
	for _, n := range p.standIns {
		path := fsys.PathJoin(dir, tableName(n))
		if err := fsys.Rename(path+standInSuffix, path); err != nil {
			return nil, err
		}
	}
	return p, diskfs.SyncDir(fsys, dir)
}

func (p *Plan) writeStandIns(ctx context.Context, db *pebble.DB, o *pebble.Options, dir string, damaged []string) error {
	version := db.DebugCurrentVersion()
	damagedBlobs := make(map[uint64]bool) // by id
	for b := range version.BlobFiles.All() {
		if name := blobName(uint64(b.Physical.FileNum)); slices.Contains(damaged, name) {
			damagedBlobs[uint64(b.FileID)], p.Files = true, append(p.Files, name)
		}
	}
	all := make(map[uint64]*standIn) // by file number, which virtual sstables share
	for _, level := range version.Levels {
		for t := range level.All() {
			n := uint64(t.TableBacking.DiskFileNum)
			isDamaged, refersToDamage := slices.Contains(damaged, tableName(n)), false
			for _, ref := range t.BlobReferences {
				refersToDamage = refersToDamage || damagedBlobs[uint64(ref.FileID)]
			}
			if !isDamaged && !refersToDamage {
				continue
			}
			if all[n] == nil {
				all[n] = &standIn{o: o, format: db.TableFormat(), path: o.FS.PathJoin(dir, tableName(n)), damagedBlobs: damagedBlobs}
				all[n].fetcher, all[n].blobs = sstable.LoadValBlobContext(&version.BlobFiles, blobFilesOf(o.FS, dir, t.TableBacking.DiskFileNum), &t.BlobReferences)
				if isDamaged {
					p.Files = append(p.Files, tableName(n))
				}
			}
			end := t.Largest().UserKey
			if !t.Largest().IsExclusiveSentinel() {
				end = after(end)
			}
			all[n].bounds = append(all[n].bounds, span{bytes.Clone(t.Smallest().UserKey), bytes.Clone(end)})
		}
	}
	for _, n := range slices.Sorted(maps.Keys(all)) {
		s := all[n]
		if err := errors.Join(s.write(), s.fetcher.Close(), ctx.Err()); err != nil {
			return fmt.Errorf("copying the readable keys of %s: %w", tableName(n), err)
		}
		p.standIns = append(p.standIns, n)
		for _, bounds := range s.bounds {
			p.doubts = append(p.doubts, s.doubts.within(bounds)...)
		}
	}
	p.doubts = p.doubts.merged()
	return nil
}

// standIn writes the stand-in of one sstable.
type standIn struct {
	o            *pebble.Options
	format       sstable.TableFormat
	path         string
	bounds       spans // of the sstables that the file backs
	fetcher      *blob.ValueFetcher
	blobs        sstable.TableBlobContext
	damagedBlobs map[uint64]bool

	w          sstable.RawWriter
	entries    uint64           // added to w
	references blob.ReferenceID // the number of them that w has accepted
	last       []byte           // the last key that was read
	doubts     spans
}

func (s *standIn) write() error {
	f, err := s.o.FS.Create(s.path+standInSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	s.w = sstable.NewRawWriter(objstorageprovider.NewFileWritable(f), s.o.MakeWriterOptions(0, s.format))
	if err := errors.Join(s.copyFile(), s.w.Close()); err != nil {
		return err
	}
	meta, err := s.w.Metadata()
	if err == nil && meta.Properties.NumEntries != s.entries {
		err = fmt.Errorf("the stand-in has %d of %d entries", meta.Properties.NumEntries, s.entries)
	}
	return err
}

// copyFile copies what can be read. It leaves out range keys, of which a store only has deletions.
func (s *standIn) copyFile() error {
	r, err := openTable(s.o.FS, s.path, s.o.MakeReaderOptions())
	if err != nil {
		return s.doubt(everything, err)
	}
	defer r.Close() // only read
	if err := s.doubt(everything, s.copyRangeDeletions(r)); err != nil {
		return err
	}
	err = s.copyPoints(r, nil)
	if !IsDamage(err) {
		return err
	}
	// The copy has stopped at the first unreadable block. It continues behind the last one.
	lost := everything
	if s.last != nil {
		lost.from = after(s.last)
	}
	resume, err := s.firstOfReadableEnd(r)
	if err != nil {
		return err
	}
	if resume != nil {
		lost.to = resume
		if bytes.Compare(resume, lost.from) < 0 {
			resume, lost.to = lost.from, lost.from // one key has versions on both sides
		}
		before := s.entries
		if err = s.copyPoints(r, resume); IsDamage(err) && s.entries == before {
			lost.to = after(resume) // newer versions of that key are unreadable
			err = s.copyPoints(r, lost.to)
		}
	}
	s.doubts = append(s.doubts, lost)
	return err
}

// doubt records a span if err is damage, and returns any other error.
func (s *standIn) doubt(lost span, err error) error {
	if !IsDamage(err) {
		return err
	}
	s.doubts = append(s.doubts, lost)
	return nil
}

func (s *standIn) copyRangeDeletions(r *sstable.Reader) error {
	it, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err
	}
	defer it.Close()
	deletion, err := it.First()
	for ; deletion != nil; deletion, err = it.Next() {
		if err := s.w.EncodeSpan(deletion.Clone()); err != nil {
			return err
		}
		s.entries += uint64(len(deletion.Keys))
	}
	return err
}

// copyPoints copies the entries from a key on, until it meets an unreadable block.
func (s *standIn) copyPoints(r *sstable.Reader, from []byte) error {
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, s.blobs)
	if err != nil {
		return err
	}
	defer it.Close() // repeats it.Error
	for kv := it.SeekGE(from, 0); kv != nil; kv = it.Next() {
		s.last = append(s.last[:0], kv.K.UserKey...)
		if lazy := kv.LazyValue(); kv.V.IsBlobValueHandle() && !s.damagedBlobs[uint64(lazy.Fetcher.BlobFileID)] {
			err = s.addHandle(kv.K, lazy)
		} else {
			err = s.addValue(kv.K, lazy)
		}
		if err != nil {
			return err
		}
	}
	return it.Error()
}

// addValue adds an entry with its value, which thereby leaves a damaged blob file.
func (s *standIn) addValue(key sstable.InternalKey, lazy pebble.LazyValue) error {
	value, _, err := lazy.Value(nil)
	if err != nil {
		return s.doubt(span{bytes.Clone(key.UserKey), after(key.UserKey)}, err)
	}
	s.entries++
	return s.w.Add(key, value, false)
}

// addHandle adds an entry whose value stays in its blob file.
func (s *standIn) addHandle(key sstable.InternalKey, lazy pebble.LazyValue) error {
	id, _ := s.blobs.References.IDByBlobFileID(lazy.Fetcher.BlobFileID) // the iterator has found the file there
	add := func() error {
		return s.w.AddWithBlobHandle(key, blob.InlineHandle{
			InlineHandlePreface: blob.InlineHandlePreface{ReferenceID: id, ValueLen: lazy.Fetcher.Attribute.ValueLen},
			HandleSuffix:        blob.DecodeHandleSuffix(lazy.ValueOrHandle),
		}, lazy.Fetcher.Attribute.ShortAttribute, false)
	}
	s.entries++
	if id > s.references {
		// The MANIFEST numbers the references, and the stand-in has no entry for an earlier one. The writer adds the entry,
		// and then fails to note it in a block that only the rewrite of blob files reads.
		return cmp.Or(exceptSkippedReference(add), s.w.Error())
	}
	s.references = max(s.references, id+1)
	return add()
}

// exceptSkippedReference calls add, and drops Pebble's assertion that reference ids are consecutive. In a build with the
// race detector, Pebble panics with that error instead of returning it.
func exceptSkippedReference(add func() error) error {
	expected := func(err error) bool {
		return err != nil && strings.HasPrefix(err.Error(), "jump from greatest reference ID")
	}
	defer func() {
		raised := recover()
		if assertion, _ := raised.(error); raised != nil && !expected(assertion) {
			panic(raised)
		}
	}()
	if err := add(); !expected(err) {
		return err
	}
	return nil
}

// firstOfReadableEnd reads backward, and returns the last key that it gets, or nil.
func (s *standIn) firstOfReadableEnd(r *sstable.Reader) (key []byte, err error) {
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, s.blobs)
	if err == nil {
		for kv := it.Last(); kv != nil; kv = it.Prev() {
			key = append(key[:0], kv.K.UserKey...)
		}
		if err = errors.Join(it.Error(), it.Close()); err == nil {
			return nil, errors.New("the file has become readable again")
		}
	}
	if IsDamage(err) {
		return key, nil
	}
	return nil, err
}
