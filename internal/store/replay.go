package store

import (
	"errors"

	"github.com/leatlog/leat/internal/store/db"
)

// Replayer is a checkpoint to which the commits of a Tap are being applied.
type Replayer struct {
	*db.Replayer
	s *Store
}

// OpenReplayer opens a checkpoint, which has no other use until Close.
func OpenReplayer(o db.Options) (*Replayer, error) {
	s, err := Open(o)
	if err != nil {
		return nil, err
	}
	r, err := s.NewReplayer()
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return &Replayer{r, s}, nil
}

// Update is Store.Update, for settings.
func (r *Replayer) Update(fn func(tx *Tx) error) error { return r.s.Update(fn) }

// Close makes the result durable, and closes the store, whose state is that of a backup.
func (r *Replayer) Close() error {
	r.s.MarkBackedUp()
	return errors.Join(r.Finish(), r.s.Close())
}
