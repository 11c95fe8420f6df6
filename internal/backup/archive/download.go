package archive

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
)

const (
	// downloadsAtOnce is the number of files, or of large log objects, that a restore downloads concurrently.
	downloadsAtOnce = 8
	// smallAtOnce is that of log objects below smallBytes, whose time is all latency.
	smallAtOnce, smallBytes = 64, 256 << 10
)

// download builds the state at one time in a new directory.
type download struct {
	*view
	m      *period
	at     time.Time // zero for the newest state
	fs     db.FS
	dir    string
	report func(Progress)
	strict bool
	// successor is nil unless the directory is to replace the writer.
	successor *successor

	mu       sync.Mutex
	progress Progress
}

func (d *download) advance(change func(p *Progress)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.progress)
	d.report(d.progress)
}

func (d *download) run(ctx context.Context) (err error) {
	last := d.head.at
	if last.compare(position{d.m.at.Epoch, d.m.From}) < 0 { // see lostLog
		d.m.HasLog = false
	}
	if last.Epoch != d.m.at.Epoch && d.m.HasLog {
		last, err = newest(ctx, d.b, epochPrefix(d.m.at.Epoch))
		if err != nil {
			return err
		}
		last.Seq = max(last.Seq, d.m.From) // the object that publishes the snapshot comes no earlier
	}
	d.advance(func(p *Progress) {
		for _, f := range d.m.Files {
			p.TotalBytes += f.Size
		}
		if d.m.HasLog {
			p.TotalLogObjects = int64(last.Seq + 1 - d.m.From)
		}
	})
	if d.successor != nil {
		if err := d.successor.probe(ctx); err != nil {
			return err
		}
	}
	if err := d.files(ctx); err != nil {
		return err
	}
	final := sync.OnceValues(func() (uint64, error) { return d.awaitWriter(ctx, last) })
	r, err := store.OpenReplayer(db.Options{Dir: d.dir, FS: d.fs})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	d.advance(func(p *Progress) { p.Time = d.m.Time })
	st := state{Bucket: d.identity.ID, Bound: true, Snapshot: d.m.at, Tail: tail{Retention: d.head.Retention}}
	whole := d.m.next == nil && (d.m.lost == nil || d.m.HasLog) && d.damaged == nil
	if d.m.HasLog {
		all, err := d.replay(ctx, r, last.Seq, final)
		if err != nil {
			return err
		}
		whole = whole && all
	}
	if _, err := final(); err != nil { // without a log, or after a gap
		return err
	}
	if whole {
		st.Follows = d.head.at
	}
	return r.Update(func(tx *store.Tx) error {
		// A client that survives the restore must see a higher leader epoch than in any Log that it has known, so that it
		// looks for truncation. Each of those Logs has begun an epoch of the bucket.
		epoch := d.head.at.Epoch - d.m.at.Epoch + 1
		if v, ok, err := tx.Get(engine.LeaderEpochSetting); err != nil {
			return err
		} else if ok && len(v) == 8 {
			epoch += binary.BigEndian.Uint64(v)
		}
		return errors.Join(tx.Set(engine.LeaderEpochSetting, binary.BigEndian.AppendUint64(nil, epoch)), tx.Set(db.TapSetting, st.encode()))
	})
}

// awaitWriter waits for the writer that the directory is to replace, if any. It returns the end of the log that had ended at last.
func (d *download) awaitWriter(ctx context.Context, last position) (uint64, error) {
	if d.successor == nil {
		return last.Seq, nil
	}
	if err := d.successor.await(ctx, d.view); err != nil || last.Epoch != d.head.at.Epoch || !d.m.HasLog {
		return last.Seq, err
	}
	d.advance(func(p *Progress) { p.TotalLogObjects += int64(d.head.at.Seq - last.Seq) })
	return d.head.at.Seq, nil
}

// logObject is a downloaded log object.
type logObject struct {
	header
	data    []byte // the whole object
	commits []byte
	spooled bool
	err     error
	mayGrow chan struct{} // closed when the object may take more memory than smallBytes
	done    chan struct{} // closed when the other fields are set
}

func (d *download) fetch(ctx context.Context, o *logObject) {
	defer close(o.done)
	name := o.at.logName()
	o.err = objectError(name, bucket.Retry(ctx, func() error {
		data, err := readLogObject(ctx, d.b, name, o.mayGrow)
		if err != nil {
			return err
		}
		return o.decode(data)
	}))
}

func (o *logObject) decode(data []byte) (err error) {
	o.data = data
	o.commits, err = decode(o.at.logName(), data, &o.header)
	if err == nil && (len(o.commits) != o.Size || crc32.Checksum(o.commits, castagnoli) != o.Sum) {
		return bucket.ErrCorrupt
	}
	return err
}

// readLogObject returns a whole log object, in a buffer of the size that its header states.
func readLogObject(ctx context.Context, b bucket.Bucket, name string, mayGrow <-chan struct{}) (_ []byte, err error) {
	body, err := bucket.ReadResuming(ctx, b, name, 0, bucket.ToEnd)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, body.Close()) }()
	start, err := io.ReadAll(io.LimitReader(body, headerBytesMax))
	var h header
	if _, invalid := decode(name, start, &h); err != nil || invalid != nil {
		return start, err
	}
	if h.Size >= smallBytes {
		select {
		case <-mayGrow:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	data := bytes.NewBuffer(append(make([]byte, 0, headerBytesMax+min(max(h.Size, 0), 2*objectBytes)+bytes.MinRead), start...))
	_, err = data.ReadFrom(io.LimitReader(body, int64(h.Size)+1)) // enough to notice that it is longer
	return data.Bytes(), err
}

// replay applies the log up to d.at, or to a gap or the object that final returns, which it calls once it has applied last.
// all is false if it has stopped at d.at.
func (d *download) replay(ctx context.Context, r *store.Replayer, last uint64, final func() (uint64, error)) (all bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var fetching sync.WaitGroup
	defer fetching.Wait()
	defer cancel()
	var kept spool
	defer func() { err = errors.Join(err, kept.close()) }()
	if !d.strict && last > d.m.From+smallAtOnce {
		if err := kept.open(d.fs, d.dir); err != nil {
			return false, err
		}
	}
	var ahead []*logObject
	var applied db.CommitNumber // 0 before the first
	good, trail := d.m.from, &trail{download: d, nonce: d.m.Nonce, snapshot: d.m.at}
	defer d.advance(func(p *Progress) { p.Time = good })
	// The checkpoint alone is consistent, and so is the state after the commits that it may have.
	consistent := func() bool { return applied >= d.m.Through || applied == 0 && d.m.After == d.m.Through }
	window, growing := downloadsAtOnce, 0 // mayGrow is closed for this many objects at the start of ahead
	for next := d.m.From; ; ahead = ahead[1:] {
		if next > last && len(ahead) == 0 {
			last, err = final()
			if err != nil {
				return false, err
			} else if next > last {
				break
			}
		}
		for ; next <= last && len(ahead) < window; next++ {
			o := &logObject{header: header{at: position{d.m.at.Epoch, next}}, mayGrow: make(chan struct{}), done: make(chan struct{})}
			ahead = append(ahead, o)
			if kept.load(o, d.m.Nonce) {
				o.err = context.Cause(ctx)
				close(o.done)
			} else {
				fetching.Go(func() { d.fetch(ctx, o) })
			}
		}
		for ; growing < min(len(ahead), downloadsAtOnce); growing++ {
			close(ahead[growing].mayGrow)
		}
		o := ahead[0]
		ahead[0], growing = nil, growing-1
		<-o.done
		if o.err == nil {
			o.err = trail.admit(&o.header, last)
		}
		window = min(window+1, smallAtOnce)
		if o.Size >= smallBytes {
			window = max(window/2, downloadsAtOnce)
		}
		switch {
		case !isUnreadable(o.err) && o.err != nil:
			return false, o.err
		case o.err != nil && !consistent():
			return false, fmt.Errorf("%w; put the object back, or restore a time before %s", o.err, formatTime(d.m.Time))
		case o.err != nil && (d.at.IsZero() || d.at.After(good)):
			return false, lastGood(o.err, good)
		case o.err != nil:
			return false, nil
		case o.Size > 0 && (applied == 0 && o.After > d.m.After || applied > 0 && o.After != applied):
			return trail.end(consistent(), o.at) // a gap
		}
		if err := kept.keep(o); err != nil {
			return false, err
		}
		for n, commits := o.After+1, o.commits; len(commits) > 0; n++ {
			t, err := db.CommitTime(commits)
			if err == nil && n > d.m.Through && !d.at.IsZero() {
				t = d.m.trueTime(n, t, good)
				if t.After(d.at) {
					return false, nil
				}
			}
			if err == nil {
				commits, err = r.Apply(commits)
			}
			if errors.Is(err, db.ErrBadCommit) {
				return false, objectError(o.at.logName(), err)
			} else if err != nil {
				return false, err
			}
			applied = n
			if n > d.m.Through {
				good = t.UTC()
			}
		}
		trail.pass(&o.header, max(applied, d.m.Through))
		d.advance(func(p *Progress) { p.LogObjects, p.Time = p.LogObjects+1, good })
	}
	trail.exhausted = true
	return trail.end(consistent(), position{d.m.at.Epoch, last + 1})
}

// trail is what the headers of a replay prove.
type trail struct {
	*download
	nonce string // of the epoch
	// snapshot is the newest one whose state the replay includes, and restorable is the time that it has reached.
	snapshot   position
	restorable time.Time
	// sealed reports that the last object was a seal, and exhausted that the bucket has no further one in the epoch.
	sealed, exhausted bool
}

// admit fails for an object of another Log, or of a copy of the bucket that another writer has continued.
func (t *trail) admit(h *header, last uint64) error {
	t.nonce = cmp.Or(t.nonce, h.Nonce)
	bySuccessor := h.Seal != "" && h.Seal != sealClosed && h.at.Seq == last
	if differ(h.Identity.ID, t.identity.ID) || h.Nonce != t.nonce && !bySuccessor {
		return objectError(h.at.logName(), errForeign)
	}
	return nil
}

// pass records that an object was replayed. After a gap, a snapshot has commits that the log lacks.
func (t *trail) pass(h *header, applied db.CommitNumber) {
	if h.Snapshot.compare(t.snapshot) > 0 && (h.Size > 0 || h.Through > 0 && applied >= h.Through) {
		t.snapshot = h.Snapshot
	}
	t.sealed = h.Seal != ""
	if h.Snapshot == t.snapshot {
		t.restorable = h.Restorable
	}
}

// end returns the result of a replay that cannot continue with the object next.
func (t *trail) end(consistent bool, next position) (all bool, err error) {
	missing, good := objectError(next.logName(), fs.ErrNotExist), cmp.Or(t.restorable, t.m.from)
	switch {
	case !consistent:
		return false, fmt.Errorf("%w; put the object back, or restore a time before %s", missing, formatTime(t.m.Time))
	case t.m.lost != nil && t.snapshot != t.head.Snapshot:
		missing = t.m.lost
	case !t.exhausted || t.sealed || next.Epoch == t.head.at.Epoch: // every older epoch ends with a seal
		return true, nil
	}
	if t.at.IsZero() || t.at.After(good) {
		return false, lastGood(missing, good)
	}
	return false, nil
}
