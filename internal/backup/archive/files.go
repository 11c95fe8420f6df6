package archive

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"path"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/audit"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// uploadsAtOnce is the number of files that a snapshot uploads concurrently.
	uploadsAtOnce = 4
	// probesAtOnce is the number of files that it probes concurrently.
	probesAtOnce = 32
	// sampleBytes is how much of each end of a file fileKey.Sample covers.
	sampleBytes = 4 << 10
	// copyBytes is the buffer size for reading and writing files.
	copyBytes = 256 << 10
)

// upload stores the files of a directory in which no store is open.
type upload struct {
	w   *writer
	fs  db.FS
	dir string
	// base is a snapshot of the same directory, whose files are reused. It may be zero, or have expired.
	base position
	// since is the first epoch whose files no other process could be deleting. Those that an interrupted snapshot has
	// left are reused too.
	since uint64
	// byTime includes the modification time in fileKey.Sample, for a directory that may have been replaced.
	byTime bool
	// begin is called with the size of the files that base lacks. done is called with each file that the bucket has, and
	// with how much of that size it accounts for. It may end the upload with an error.
	begin func(bytes int64)
	done  func(path string, bytes int64) error
	// damaged is called before files of base that are unreadable are uploaded again. It may be nil.
	damaged func(error)

	exists   map[string]bool     // the names of the bucket's files
	left     map[string]uint64   // the epochs of those that interrupted snapshots may have left, by file.suffix
	parted   map[partStart]int64 // the smallest size of the parts among those
	suspect  map[string]bool     // the objects that were unreadable at their last check
	replaced replacements
	slots    *semaphore.Weighted
	inParts  *semaphore.Weighted // one file at a time: on a shared link, each part would take longer to cross
	reported sync.Once           // see damaged
}

func (u *upload) run(ctx context.Context) ([]file, error) {
	files, err := u.list("")
	if err != nil {
		return nil, err
	}
	u.w.keepFiles(files) // before the listing, from which it reuses objects
	names, err := list(ctx, u.w.Bucket, filesPrefix)
	if err != nil {
		return nil, err
	}
	u.exists, u.left, u.slots = make(map[string]bool, len(names)), make(map[string]uint64), semaphore.NewWeighted(uploadsAtOnce)
	u.parted, u.suspect, u.inParts = make(map[partStart]int64), make(map[string]bool), semaphore.NewWeighted(1)
	for _, found := range u.w.auditor.Found() {
		u.suspect[found.Name] = true
	}
	for _, name := range names {
		u.exists[name] = true
		if epoch, suffix, ok := parseFileName(name); ok && epoch >= u.since {
			u.left[suffix] = epoch
			if key, size, ok := parsePart(suffix); ok {
				u.parted[key] = min(size, cmp.Or(u.parted[key], size))
			}
		}
	}
	known, err := u.baseFiles(ctx)
	if err != nil {
		return nil, err
	}
	u.replaced = u.findReplacements(known)
	var reused, missing []*file
	total := int64(0)
	for i := range files {
		f := &files[i]
		if old, ok := known[f.fileKey]; ok {
			*f, reused = old, append(reused, f)
		} else {
			missing, total = append(missing, f), total+f.Size
		}
	}
	u.begin(total)
	epoch := u.w.lastHeader().at.Epoch
	all, running := errgroup.WithContext(ctx)
	all.SetLimit(probesAtOnce)
	for i, f := range append(reused, missing...) {
		all.Go(func() (err error) {
			needed, bytes := f.Size > 0, f.Size
			if needed && i < len(reused) {
				needed, err = u.isLost(running, f)
				bytes = 0
			}
			if needed {
				err = u.store(ctx, running, f, epoch)
			}
			if err != nil {
				return err
			}
			return u.done(u.path(f.Path), bytes)
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	u.w.readable = make(map[string]bool, len(files))
	for _, f := range (&manifest{Files: files}).objects() {
		u.w.readable[f.name()] = true
	}
	return files, nil
}

// baseFiles returns the files of base, or none if its manifest is unreadable.
func (u *upload) baseFiles(ctx context.Context) (map[fileKey]file, error) {
	if u.base == (position{}) {
		return nil, nil
	}
	var base *manifest
	id := u.w.lastHeader().Identity.ID
	err := u.w.auditor.Read(ctx, u.base.snapshotName(), func() error {
		base = new(manifest)
		return readOnce(ctx, u.w.Bucket, u.base.snapshotName(), bucket.ToEnd, base)
	})
	if audit.IsUnreadable(err) || differ(base.Log, id) {
		return nil, nil
	} else if err != nil {
		return nil, auditError(err)
	}
	known := make(map[fileKey]file, len(base.Files))
	for _, f := range base.Files {
		known[f.fileKey] = f
	}
	return known, nil
}

// isLost reports whether an object of a reused file is unreadable.
func (u *upload) isLost(ctx context.Context, f *file) (_ bool, err error) {
	var previous file
	for _, o := range f.objects() {
		if err == nil && (!u.exists[o.name()] || !u.w.readable[o.name()]) && !u.follows(&o, &previous) {
			err = u.w.auditor.Probe(ctx, o.object())
		}
		previous = o
	}
	if !audit.IsUnreadable(err) {
		return false, auditError(err)
	}
	u.reported.Do(func() {
		u.w.Logger.Warn("uploading unreadable backup files again; check the bucket's lifecycle rules and keys", "err", err)
		if u.damaged != nil {
			u.damaged(auditError(err))
		}
	})
	return true, nil
}

// follows reports whether a part needs no probe, because it has the key and at most the age of the readable one before it.
// The link may not last for a round trip for each part, and the next attempt would begin with the first again.
func (u *upload) follows(part, previous *file) bool {
	return part.Epoch == previous.Epoch && part.Copy == previous.Copy && u.exists[part.name()] && !u.suspect[part.name()]
}

func (u *upload) path(relative string) string { return localPath(u.fs, u.dir, relative) }

func localPath(fsys db.FS, dir, relative string) string {
	return fsys.PathJoin(append([]string{dir}, strings.Split(relative, "/")...)...)
}

// list returns the files below a subdirectory. A closed store needs neither its lock nor its write-ahead logs.
func (u *upload) list(dir string) (files []file, err error) {
	names, err := u.fs.List(u.path(dir))
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		relative := path.Join(dir, name)
		info, err := u.fs.Stat(u.path(relative))
		switch {
		case err != nil:
			return nil, err
		case info.IsDir():
			more, err := u.list(relative)
			if err != nil {
				return nil, err
			}
			files = append(files, more...)
		case name != lockName && !strings.HasSuffix(name, ".log"):
			key := fileKey{Path: relative, Size: info.Size()}
			key.Sample, err = u.sample(relative, info)
			if err != nil {
				return nil, err
			}
			files = append(files, file{fileKey: key})
		}
	}
	return files, nil
}

func (u *upload) sample(relative string, info fs.FileInfo) (_ uint64, err error) {
	f, err := u.fs.Open(u.path(relative))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	n := min(sampleBytes, info.Size())
	ends := make([]byte, 2*n)
	for i, at := range []int64{0, info.Size() - n} {
		if _, err := io.ReadFull(io.NewSectionReader(f, at, n), ends[int64(i)*n:][:n]); err != nil {
			return 0, err
		}
	}
	if u.byTime {
		ends = binary.BigEndian.AppendUint64(ends, uint64(info.ModTime().UnixNano()))
	}
	return xxhash.Sum64(ends), nil
}

// store uploads a file, whole or in parts. The end of running only keeps an upload from beginning, so that the next
// attempt can reuse the others.
func (u *upload) store(ctx, running context.Context, f *file, epoch uint64) (err error) {
	if err := u.slots.Acquire(running, 1); err != nil {
		return err
	}
	release := sync.OnceFunc(func() { u.slots.Release(1) })
	defer release()
	local, err := u.fs.Open(u.path(f.Path))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	*f = file{fileKey: f.fileKey}
	f.Sum, err = checksum(io.NewSectionReader(local, 0, f.Size))
	if err != nil {
		return err
	}
	_, isLeft := u.left[f.suffix()]
	if isLeft || u.partBytes(f, 0) == f.Size {
		f.Epoch = cmp.Or(u.left[f.suffix()], epoch)
		if err := u.storeObject(ctx, f, local, epoch, release); !errors.Is(err, bucket.ErrTooLarge) {
			return err
		}
	}
	return u.storeParts(ctx, f, local, epoch)
}

// partBytes returns the size of the part at an offset. An interrupted upload keeps its parts.
func (u *upload) partBytes(f *file, at int64) int64 {
	return cmp.Or(min(u.parted[partStart{withoutSum(f.suffix()), at}], f.Size-at), u.w.parts.Next(f.Size-at))
}

func checksum(r *io.SectionReader) (uint32, error) {
	sum := crc32.New(castagnoli)
	_, err := io.CopyBuffer(sum, r, make([]byte, min(copyBytes, r.Size()+1))) // the buffer must not be empty
	return sum.Sum32(), err
}

func (u *upload) storeParts(ctx context.Context, f *file, local io.ReaderAt, epoch uint64) (err error) {
	if err := u.inParts.Acquire(ctx, 1); err != nil {
		return err
	}
	defer u.inParts.Release(1)
	var previous file
	for at, size := int64(0), u.partBytes(f, 0); at < f.Size; {
		part := f.part(at, size)
		part.Sum, err = checksum(io.NewSectionReader(local, at, size))
		if err != nil {
			return err
		}
		part.Epoch = cmp.Or(u.left[part.suffix()], epoch)
		for newer := part; u.exists[newer.name()]; newer.Copy++ { // a replaced copy may be corrupt, which no probe shows
			part = newer
		}
		if !u.follows(&part, &previous) || u.needsDownload(&part) {
			err = u.storeObject(ctx, &part, io.NewSectionReader(local, at, size), epoch, func() {})
		}
		if errors.Is(err, bucket.ErrTooLarge) {
			size = u.w.parts.Next(f.Size - at)
			continue
		} else if err != nil {
			return err
		}
		f.addPart(&part)
		previous, at, size = part, at+size, u.partBytes(f, at+size)
	}
	return nil
}

// storeObject uploads an object unless the bucket has it, calls uploaded, and probes it. An unreadable object keeps its name,
// because older snapshots can use it again once its key or storage class is back.
func (u *upload) storeObject(ctx context.Context, f *file, local io.ReaderAt, epoch uint64, uploaded func()) error {
	for u.exists[f.name()] {
		if err := u.checkExisting(ctx, f); !audit.IsUnreadable(err) {
			return auditError(err)
		}
		f.Copy++
		if f.Epoch != epoch {
			f.Epoch, f.Copy = epoch, 0
		}
	}
	err := u.w.parts.Create(ctx, u.w.Bucket, f.name(), local, f.Size)
	if err != nil && !errors.Is(err, fs.ErrExist) { // the name has the checksum
		return objectError(f.name(), err)
	}
	uploaded()
	u.w.uploaded.Add(f.Size)
	created := err == nil
	if created {
		u.noteIntact(f)
	}
	if err = u.w.auditor.Probe(ctx, f.object()); created && audit.IsUnreadable(err) { // or each attempt would leave a copy
		err = errors.Join(err, u.w.remove(ctx, f.name()))
	}
	return objectError("reading an upload back", err)
}
