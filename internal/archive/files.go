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

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/bucket"
	"github.com/leatlog/leat/internal/bucket/audit"
	"github.com/leatlog/leat/internal/store"
)

const (
	// uploadsAtOnce is the number of files that a snapshot uploads concurrently.
	uploadsAtOnce = 4
	// probesAtOnce is the number of reused files that it probes concurrently.
	probesAtOnce = 32
	// sampleBytes is how much of each end of a file fileKey.Sample covers.
	sampleBytes = 4 << 10
	// copyBytes is the buffer size for reading and writing files.
	copyBytes = 256 << 10
)

// upload stores the files of a directory in which no store is open.
type upload struct {
	w   *writer
	fs  store.FS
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
}

func (u *upload) run(ctx context.Context) ([]file, error) {
	files, err := u.list("")
	if err != nil {
		return nil, err
	}
	names, err := list(ctx, u.w.Bucket, filesPrefix)
	if err != nil {
		return nil, err
	}
	exists, left := make(map[string]bool, len(names)), make(map[string]uint64)
	for _, name := range names {
		exists[name] = true
		if epoch, suffix, ok := parseFileName(name); ok && epoch >= u.since {
			left[suffix] = epoch
		}
	}
	known, err := u.reusable(ctx, files, exists)
	if err != nil {
		return nil, err
	}
	var missing []*file
	total := int64(0)
	for i := range files {
		f := &files[i]
		if old, ok := known[f.fileKey]; ok {
			*f = old
		} else if f.Size > 0 {
			missing, total = append(missing, f), total+f.Size
			continue
		}
		if err := u.done(u.path(f.Path), 0); err != nil {
			return nil, err
		}
	}
	u.begin(total)
	epoch := u.w.lastHeader().at.Epoch
	all, running := errgroup.WithContext(ctx)
	all.SetLimit(uploadsAtOnce)
	for _, f := range missing {
		all.Go(func() error {
			if err := running.Err(); err != nil { // an upload that has begun completes, and the next attempt reuses it
				return err
			}
			if err := u.store(ctx, f, epoch, left, exists); err != nil {
				return err
			}
			return u.done(u.path(f.Path), f.Size)
		})
	}
	if err := all.Wait(); err != nil {
		return nil, err
	}
	u.w.readable = make(map[string]bool, len(files))
	for _, f := range files {
		u.w.readable[f.name()] = true
	}
	return files, nil
}

// reusable returns those of the files that base has, and whose objects can be read.
func (u *upload) reusable(ctx context.Context, files []file, exists map[string]bool) (map[fileKey]file, error) {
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
	failures := make([]error, len(files))
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(probesAtOnce)
	for i := range files {
		if f := known[files[i].fileKey]; f.Size > 0 && !(exists[f.name()] && u.w.readable[f.name()]) {
			all.Go(func() error {
				if failures[i] = u.w.auditor.Probe(ctx, f.object()); audit.IsUnreadable(failures[i]) {
					return nil
				}
				return failures[i]
			})
		}
	}
	if err := all.Wait(); err != nil {
		return nil, auditError(err)
	}
	for i, err := range failures {
		if err != nil {
			delete(known, files[i].fileKey)
		}
	}
	if err := cmp.Or(failures...); err != nil {
		u.w.Logger.Warn("uploading unreadable backup files again; check the bucket's lifecycle rules and keys", "files", len(base.Files)-len(known), "err", err)
		if u.damaged != nil {
			u.damaged(auditError(err))
		}
	}
	return known, nil
}

func (u *upload) path(relative string) string { return localPath(u.fs, u.dir, relative) }

func localPath(fsys store.FS, dir, relative string) string {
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
			if key.Sample, err = u.sample(relative, info); err != nil {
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

// store uploads a file, unless left has it under file.suffix, and probes it. An unreadable object keeps its name,
// because older snapshots can use it again once its key or storage class is back.
func (u *upload) store(ctx context.Context, f *file, epoch uint64, left map[string]uint64, exists map[string]bool) (err error) {
	local, err := u.fs.Open(u.path(f.Path))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, local.Close()) }()
	sum := crc32.New(castagnoli)
	if _, err := io.CopyBuffer(sum, io.NewSectionReader(local, 0, f.Size), make([]byte, min(copyBytes, f.Size))); err != nil {
		return err
	}
	f.Sum = sum.Sum32()
	for f.Epoch = cmp.Or(left[f.suffix()], epoch); exists[f.name()]; f.Epoch = epoch {
		if err := u.w.auditor.Probe(ctx, f.object()); !audit.IsUnreadable(err) {
			return auditError(err)
		}
		if f.Epoch == epoch {
			f.Copy++
		}
	}
	err = bucket.Retry(ctx, func() error { return u.w.Bucket.Create(ctx, f.name(), local, f.Size) })
	if err != nil && !errors.Is(err, fs.ErrExist) { // the name has the checksum
		return objectError(f.name(), err)
	}
	u.w.uploaded.Add(f.Size)
	created := err == nil
	if err = u.w.auditor.Probe(ctx, f.object()); created && audit.IsUnreadable(err) { // or each attempt would leave a copy
		err = errors.Join(err, u.w.remove(ctx, f.name()))
	}
	return objectError("reading an upload back", err)
}
