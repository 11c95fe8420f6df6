package stream

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// State is where a stream stands.
type State struct {
	Version int64 // of the last event or deletion
	Deleted int64 // the version of the latest deletion, or 0
}

// State returns the stream's state outside a transaction. It also works for a stream with a gap.
func (s *Stream) State(ctx context.Context) (state State, _ error) {
	last := s.scanFrom(1)
	last.Keys.Reverse = true
	err := s.table.ReadPartition(ctx, s.partition, []engine.Read{last, s.lookUpMarker()}, func(view engine.Rows) error {
		for row, err := range view.Rows(last.In, last.Keys) {
			if err != nil {
				return err
			}
			state.Version = streamkey.Version(row.Key)
			break
		}
		d, err := s.readDeletion(view)
		state = State{Version: max(state.Version, d.version), Deleted: d.version}
		return err
	})
	return state, err
}

// readDeletion returns the latest deletion in a view.
func (s *Stream) readDeletion(view engine.Rows) (deletion, error) {
	row, isDeleted, err := view.Row(s.partition.At, s.markerKey)
	if !isDeleted {
		return deletion{}, err
	}
	return deletionOf(s.record(row))
}
