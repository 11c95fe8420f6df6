package archive

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
)

// tail is what a directory needs to recognize its bucket by names alone, and to continue its log. A lifecycle rule may
// archive every object while the Log is stopped.
type tail struct {
	// Next is the last log object that the directory has tried to create. The directory has all commits up to that object.
	Next position `json:"next"`
	// Restorable and Retention are those of the header before it.
	Restorable time.Time     `json:"restorable,omitzero"`
	Retention  time.Duration `json:"retention,omitempty"`
	// File is the object of the newest sstable. Its name has a checksum, so no other Log's bucket lists it.
	File string `json:"file,omitempty"`
}

func newestTable(files []file) (name string) {
	var path string
	for _, f := range files {
		if isTable(f.Path) && f.Path > path {
			path, name = f.Path, f.objects()[0].name()
		}
	}
	return name
}

// syncLocked makes all commits durable, with the state for the writer's next log object.
func (b *Backup) syncLocked(w *writer) error { return b.syncTail(w, w.head.at.next()) }

func (b *Backup) syncTail(w *writer, next position) error {
	t := &b.state.Tail
	t.Next, t.Restorable, t.Retention = next, w.head.Restorable, w.retention
	return b.tap.Sync(b.state.encode())
}

// recordNextLocked is writer.beforeAppend. A full disk must not prevent a seal or a collection.
func (b *Backup) recordNextLocked(w *writer) {
	if b.state.Tail.Next == w.head.at.next() {
		return
	}
	if err := b.syncLocked(w); err != nil {
		b.Logger.Debug("recording the end of the backup log failed", "err", err)
	}
}

// sealUnreadableHead puts a readable seal after an unreadable head, if the listings show that the directory at place has
// written that head. Otherwise it returns cause, which is why the bucket could not be acquired.
func (b *Backup) sealUnreadableHead(ctx context.Context, place string, cause error) error {
	st := &b.state
	unreadable := func(err error) bool { return errors.Is(err, fs.ErrPermission) || errors.Is(err, bucket.ErrCorrupt) }
	if !st.Bound || !unreadable(cause) || checkUnclaimed(ctx, b.Bucket) != nil { // the last shows an outage without a write
		return cause
	}
	head, err := readHead(ctx, b.Bucket)
	if head == nil || !unreadable(err) {
		return cause
	}
	var id identity
	if unreadable(read(ctx, b.Bucket, identityName, bucket.ToEnd, &id)) {
		if files, err := list(ctx, b.Bucket, filesPrefix); err == nil && slices.Contains(files, st.Tail.File) {
			id = identity{Version: formatVersion, ID: st.Bucket}
		}
	}
	if id.ID != st.Bucket {
		return cause
	}
	own := st.Writer != "" && !st.copied(place) && (head.at == st.Tail.Next || head.at.next() == st.Tail.Next)
	if !own && !b.TakeOver {
		return fmt.Errorf("%w; %s may have writes that this directory lacks, so make it readable again. "+
			"To discard those writes, set RemoteConfig.TakeOver (--bucket-take-over) once", cause, head.at.logName())
	}
	s := header{Seal: sealFenced, Nonce: rand.Text(), Identity: id, Writer: st.Writer, Name: b.Name, Mark: st.Mark, Time: b.Clock.Now().UTC(),
		Snapshot: st.Snapshot, Restorable: st.Tail.Restorable, Retention: st.Tail.Retention}
	if !own { // another writer may have changed the retention, and its snapshots must stay restorable
		listed, err := listSnapshots(ctx, b.Bucket)
		if err != nil || len(listed) == 0 {
			return cmp.Or(err, cause)
		}
		s.Writer, s.Snapshot, s.Retention = rand.Text(), listed[len(listed)-1], unknownRetention
	}
	if err := b.checkNewObjects(ctx); err != nil { // or each attempt would add a seal, and a restore accepts only one
		return fmt.Errorf("%w; %w", cause, err)
	}
	b.Logger.Error("replacing an unreadable object; check the bucket's lifecycle rules", "object", head.at.logName())
	return write(ctx, b.Bucket, head.at.next().logName(), s)
}
