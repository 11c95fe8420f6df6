package store

import (
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

const (
	// shareSnapshotIdleMax is how long a share snapshot lasts without a read. Until then the database must
	// retain overwritten and deleted data.
	shareSnapshotIdleMax = 5 * time.Minute
	// shareSnapshotsMax limits the open share snapshots. Another one replaces the least recently used.
	shareSnapshotsMax = 8
)

// ErrNoShareSnapshot is returned for a share snapshot that is no longer readable.
var ErrNoShareSnapshot = errors.New("snapshot of the share partitions has expired, or lost a replica")

// PinnedShare describes a share partition in a snapshot.
type PinnedShare struct {
	// Partition is an index in the argument of PinShares.
	Partition int    `json:"partition"`
	Group     []byte `json:"group"` // need not be UTF-8
	// Floor is the first offset that the share partition needs from the log, and that the log had.
	Floor base.Offset `json:"floor"`
	// Holds are those that wait for a transaction's marker. A standalone partition has none.
	Holds []queue.Hold `json:"holds,omitempty"`
}

// shareSnapshot is a point-in-time view of share partitions, which a backup reads in pages.
type shareSnapshot struct {
	db       *pebble.Snapshot
	prefixes [][]byte // of each share partition's keys
	until    time.Time
}

// shareSnapshots tracks the open share snapshots.
type shareSnapshots struct {
	mu   sync.Mutex // held while a snapshot is read
	open map[string]*shareSnapshot
}

// PinShares takes a snapshot of the share partitions in the given partitions, without opening those. It
// returns the snapshot's ID, which cannot be guessed, or "" if there are no share partitions. The snapshot
// may include writes that are not durable yet.
func (s *Store) PinShares(ids []base.PartitionID) (id string, shares []PinnedShare, err error) {
	if !s.HasShares() {
		return "", nil, nil
	}
	if err := s.beginRead(); err != nil {
		return "", nil, err
	}
	defer s.endRead()
	if err := s.diskErr(); err != nil {
		return "", nil, err
	}
	v := &shareSnapshot{db: s.db.NewSnapshot()}
	for i := 0; i < len(ids) && err == nil; i++ {
		var found []PinnedShare
		found, err = s.describeShares(v.db, ids[i])
		for _, x := range found {
			x.Partition = i
			shares, v.prefixes = append(shares, x), append(v.prefixes, keys.Share(ids[i], string(x.Group)))
		}
	}
	if err != nil || len(shares) == 0 {
		return "", nil, errors.Join(err, v.db.Close())
	}
	id, v.until = rand.Text(), s.opts.Clock.Now().Add(shareSnapshotIdleMax)
	return id, shares, s.shareSnapshots.add(id, v)
}

// describeShares returns the share partitions of one partition.
func (s *Store) describeShares(db pebble.Reader, id base.PartitionID) (shares []PinnedShare, err error) {
	groups, err := s.shareGroupsIn(db, id)
	if err != nil || len(groups) == 0 {
		return nil, err
	}
	var st layout.PartitionState
	if b, ok, err := s.getFrom(db, keys.Partition(keys.KindState, id)); err != nil {
		return nil, err
	} else if ok {
		if err := st.Decode(b); err != nil {
			return nil, fmt.Errorf("%w: state of partition %d: %w", ErrCorrupt, id, err)
		}
	}
	holds := make(map[string][]queue.Hold)
	err = s.eachHold(db, id, func(group string, h queue.Hold) error {
		holds[group] = append(holds[group], h)
		return nil
	})
	for _, g := range groups {
		shares = append(shares, PinnedShare{Group: []byte(g.Name), Floor: max(g.Floor, st.LogStart), Holds: holds[g.Name]})
	}
	return shares, err
}

// ReadShares returns the page of a share snapshot that starts at a position, for ShareCopier.Add. The page
// has about maxBytes. It returns ErrNoShareSnapshot.
func (s *Store) ReadShares(id string, from SharePosition, maxBytes int) (page []byte, err error) {
	if err := s.beginRead(); err != nil {
		return nil, err
	}
	defer s.endRead()
	all := &s.shareSnapshots
	all.mu.Lock()
	defer all.mu.Unlock()
	v, now := all.open[id], s.opts.Clock.Now()
	if v == nil || now.After(v.until) {
		return nil, errors.Join(ErrNoShareSnapshot, all.closeLocked(id))
	}
	v.until = now.Add(shareSnapshotIdleMax)
	if from.Share < 0 || from.Share >= len(v.prefixes) {
		return nil, errSharePosition
	}
	for ; from.Share < len(v.prefixes); from = (SharePosition{Share: from.Share + 1}) {
		var full bool
		if page, full, err = s.appendShareKeys(page, v.db, v.prefixes[from.Share], from, maxBytes); err != nil {
			return nil, err
		}
		// The removal of a corrupt replica excises its keys, also from snapshots.
		if _, ok, err := s.getFrom(v.db, Share{prefix: v.prefixes[from.Share]}.key(queue.HeadKey())); err != nil {
			return nil, err
		} else if !ok {
			return nil, ErrNoShareSnapshot
		}
		if full {
			break
		}
	}
	return finishSharePage(page, from.Share == len(v.prefixes)), nil
}

// UnpinShares releases a share snapshot, if it exists.
func (s *Store) UnpinShares(id string) error {
	if s.beginRead() != nil {
		return nil // Close has released it
	}
	defer s.endRead()
	s.shareSnapshots.mu.Lock()
	defer s.shareSnapshots.mu.Unlock()
	return s.shareSnapshots.closeLocked(id)
}

func (r *shareSnapshots) add(id string, v *shareSnapshot) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == nil {
		r.open = make(map[string]*shareSnapshot)
	}
	if len(r.open) == shareSnapshotsMax {
		oldest := ""
		for id, v := range r.open {
			if oldest == "" || v.until.Before(r.open[oldest].until) {
				oldest = id
			}
		}
		err = r.closeLocked(oldest)
	}
	r.open[id] = v
	return err
}

func (r *shareSnapshots) closeLocked(id string) error {
	v := r.open[id]
	if v == nil {
		return nil
	}
	delete(r.open, id)
	return v.db.Close()
}

// closeOld closes the expired snapshots, or every snapshot if all is set.
func (r *shareSnapshots) closeOld(now time.Time, all bool) (err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, v := range r.open {
		if all || now.After(v.until) {
			err = errors.Join(err, r.closeLocked(id))
		}
	}
	return err
}
