package kafkabackend

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/calls"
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
