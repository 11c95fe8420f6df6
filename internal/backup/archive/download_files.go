package archive

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// files downloads the snapshot. It continues the files that an earlier attempt has left, and trusts only their checksums.
func (d *download) files(ctx context.Context) error {
	dirs, sizes := map[string]bool{d.dir: true}, make(map[string]int64)
	for _, f := range d.m.Files {
		if !fs.ValidPath(f.Path) || strings.ContainsAny(f.Path, `\:`) {
			return objectError(d.m.at.snapshotName(), fmt.Errorf("%w: invalid path %q", bucket.ErrCorrupt, f.Path))
		}
		path := localPath(d.fs, d.dir, f.Path)
		dirs[d.fs.PathDir(path)], sizes[path] = true, f.Size
	}
	for dir := range dirs {
		if err := diskfs.MakeDir(d.fs, dir); err != nil {
			return err
		}
	}
	if !d.at.IsZero() {
		f, err := d.fs.OpenReadWrite(d.fs.PathJoin(d.dir, chosenName), "restore")
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	kept, err := d.prune(d.dir, sizes)
	if err != nil {
		return err
	}
	if u, err := d.fs.GetDiskUsage(d.dir); err == nil && u.TotalBytes > 0 && u.AvailBytes < uint64(d.progress.TotalBytes-kept) {
		return fmt.Errorf("%d bytes are free: %w", u.AvailBytes, syscall.ENOSPC)
	}
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(downloadsAtOnce)
	for _, f := range d.m.Files {
		all.Go(func() error { return d.file(ctx, f) })
	}
	err = all.Wait()
	if errors.Is(err, storetype.ErrRemote) && isLost(err) {
		return fmt.Errorf("%w; put the object back, or restore a time before %s", err, formatTime(d.m.Time))
	}
	for dir := range dirs {
		err = errors.Join(err, diskfs.SyncDir(d.fs, dir))
	}
	return err
}

// prune removes the files below dir that cannot be the start of one in sizes, and returns the size of the others.
func (d *download) prune(dir string, sizes map[string]int64) (kept int64, err error) {
	names, err := d.fs.List(dir)
	if err != nil {
		return 0, err
	}
	for _, name := range names {
		path, size := d.fs.PathJoin(dir, name), int64(0)
		info, err := d.fs.Stat(path)
		switch {
		case err != nil, name == spoolName, name == chosenName && !d.at.IsZero():
		case info.IsDir():
			size, err = d.prune(path, sizes)
		case info.Size() == 0 || info.Size() > sizes[path]:
			err = d.fs.Remove(path)
		default:
			size = info.Size()
		}
		if err != nil {
			return 0, err
		}
		kept += size
	}
	return kept, diskfs.SyncDir(d.fs, dir)
}

func (d *download) file(ctx context.Context, f file) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	path := localPath(d.fs, d.dir, f.Path)
	local, err := openLocal(d.fs, path)
	if err != nil {
		return err
	}
	w := &fileWriter{d: d, want: &f, buf: make([]byte, min(copyBytes, max(f.Size, 0)))}
	info, err := d.fs.Stat(path)
	if err == nil {
		err = w.copy(ctx, io.NewSectionReader(local, 0, info.Size()), nil)
	}
	if err == nil {
		name := f.name()
		if len(f.Parts) > 0 {
			name = filesPrefix + "*/" + withoutSum(f.suffix()) + "*"
		}
		if err = objectError(name, w.finish(ctx, local)); isUnreadable(err) && ctx.Err() == nil {
			d.mu.Lock()
			d.lostFiles[f.name()] = err
			d.mu.Unlock()
		}
	}
	return errors.Join(err, w.err, local.Sync(), local.Close())
}

// fileWriter writes a file and computes its checksum.
type fileWriter struct {
	d    *download
	want *file
	buf  []byte
	size int64
	sum  uint32
	err  error // of the local file, which is not retried
}

// finish downloads the rest of the file. After a wrong checksum, it starts over.
func (w *fileWriter) finish(ctx context.Context, to io.WriterAt) error {
	return bucket.Retry(ctx, func() error {
		for w.size < w.want.Size && w.err == nil {
			from := w.size
			o, ok := w.want.objectAt(from)
			if !ok {
				break
			}
			body, err := w.d.b.Read(ctx, o.name(), from-o.at, o.at+o.Size-from)
			if err != nil {
				return err
			}
			if err = errors.Join(w.copy(ctx, body, to), body.Close()); err == nil && w.size < o.at+o.Size {
				break
			} else if err != nil && w.size == from { // a broken transfer that has made progress costs no attempt
				return err
			}
		}
		if w.err != nil || w.size == w.want.Size && w.sum == w.want.Sum {
			return nil
		}
		w.d.advance(func(p *Progress) { p.Bytes -= w.size })
		w.size, w.sum = 0, 0
		return bucket.ErrCorrupt
	})
}

// copy appends the bytes of from. to is nil if the file already has them.
func (w *fileWriter) copy(ctx context.Context, from io.Reader, to io.WriterAt) (err error) {
	for err == nil && w.err == nil && w.size < w.want.Size {
		if err := ctx.Err(); err != nil {
			return err
		}
		buf, n := w.buf[:min(int64(len(w.buf)), w.want.Size-w.size)], 0
		for more := 0; err == nil && n < len(buf); n += more { // not io.ReadFull, whose error hides a broken transfer
			more, err = from.Read(buf[n:])
		}
		w.sum = crc32.Update(w.sum, castagnoli, buf[:n])
		if to != nil {
			_, w.err = to.WriteAt(buf[:n], w.size)
		}
		w.size += int64(n)
		w.d.advance(func(p *Progress) { p.Bytes += int64(n) })
	}
	if err == io.EOF {
		return nil
	}
	return err
}
