package kafkabackend

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// Whatever made the coordinator unavailable, the code makes members on other nodes look it up
// again.
func TestCodeCoordinatorNotAvailable(t *testing.T) {
	b := &backend{o: Options{Calls: calls.NewGate(func() error { return nil })}}
	late := fmt.Errorf("%w: appending: %w", coordinator.ErrNotAvailable, context.DeadlineExceeded)
	require.Equal(t, kafkatype.CoordinatorNotAvailable, b.Code(late))
	b.o.Calls.Stop()
	_, err := b.coordinator(t.Context(), "g", true)
	require.Equal(t, kafkatype.NotCoordinator, b.Code(err))
}

// A second row for an error could never apply, and a second error with a name would be lost to dialed Logs.
func TestErrorTableHasNoDuplicates(t *testing.T) {
	seen := make(map[any]bool)
	for _, row := range slices.Concat(errortable.Batches, errortable.Store, errortable.Groups, errortable.Transactions, errortable.Log) {
		require.False(t, seen[row.Err], row.Err)
		require.False(t, seen[row.Name], row.Name)
		seen[row.Err] = true
		seen[row.Name] = row.Name != ""
	}
}
