package archive

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
)

const (
	// spoolName is the file of a spool in unfinishedDir.
	spoolName = "downloaded"
	// spoolSyncInterval bounds the downloads that a power loss repeats.
	spoolSyncInterval = 5 * time.Second
	// A spool gives way to the store when the free space is below both spoolFreeMin and twice its own size. It checks that
	// after each spoolCheckBytes of log.
	spoolFreeMin, spoolCheckBytes = 256 << 20, 1 << 20
	spoolLengthBytes              = 4
)

// spool keeps the small log objects of a replay for the next attempt, since a postponed snapshot is followed by up to a week
// of them. The file has each object in order, after its length plus one. A large one has no bytes there. The zero value
// keeps nothing.
type spool struct {
	fs        db.FS
	dir       string
	file      *localFile
	offset    int64
	reading   bool // until the first object that the file lacks
	unchecked int
	synced    time.Time
}

func (s *spool) open(fsys db.FS, dir string) error {
	f, err := openLocal(fsys, fsys.PathJoin(dir, spoolName))
	if err != nil {
		return err
	}
	*s = spool{fs: fsys, dir: dir, file: f, reading: true, synced: time.Now()}
	return diskfs.SyncDir(fsys, dir)
}

// load fills the next object, and reports whether the file has it intact, from the writer with a nonce.
func (s *spool) load(o *logObject, nonce string) bool {
	if !s.reading {
		return false
	}
	s.reading = false
	var length [spoolLengthBytes]byte
	n, _ := s.file.ReadAt(length[:], s.offset) // what cannot be read is downloaded
	size := binary.BigEndian.Uint32(length[:]) - 1
	if n < len(length) || size >= smallBytes {
		return false
	}
	if size > 0 {
		data, stored := make([]byte, size), *o
		n, _ = s.file.ReadAt(data, s.offset+spoolLengthBytes)
		if stored.decode(data[:n]) != nil || stored.Nonce != nonce {
			return false
		}
		*o = stored
	}
	s.offset += spoolLengthBytes + int64(size)
	s.reading, o.spooled = true, true
	return size > 0
}

// keep must be called with each object, in order.
func (s *spool) keep(o *logObject) error {
	if s.file == nil {
		return nil
	}
	s.unchecked += len(o.data)
	if s.unchecked >= spoolCheckBytes {
		s.unchecked = 0
		if u, err := s.fs.GetDiskUsage(s.dir); err == nil && u.TotalBytes > 0 && u.AvailBytes < uint64(min(spoolFreeMin, 2*s.offset)) {
			return errors.Join(s.close(), s.fs.Remove(s.fs.PathJoin(s.dir, spoolName)))
		}
	}
	if o.spooled {
		return nil
	}
	data := o.data
	if len(data) >= smallBytes {
		data = nil
	}
	n, err := s.file.WriteAt(append(binary.BigEndian.AppendUint32(nil, uint32(len(data)+1)), data...), s.offset)
	s.offset += int64(n)
	if err == nil && time.Since(s.synced) >= spoolSyncInterval {
		err = s.file.Sync()
		s.synced = time.Now()
	}
	return err
}

func (s *spool) close() error {
	f := s.file
	s.file, s.reading = nil, false
	if f == nil {
		return nil
	}
	return f.Close()
}
