package produce

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

// A caller that needs a producer ID while another caller waits for a block does not outwait its own
// context.
func TestIDsNextHonorsContextWhileWaiting(t *testing.T) {
	asked, reserved := make(chan struct{}), make(chan struct{})
	ids := NewIDs(func(context.Context) (int64, error) {
		close(asked) // only once: both IDs come from the same block
		<-reserved
		return 0, nil
	})
	first := make(chan int64, 1)
	go func() {
		id, err := ids.Next(t.Context())
		if err != nil {
			id = -1
			t.Errorf("the first id: %v", err)
		}
		first <- id
	}()
	<-asked
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := ids.Next(ctx)
	require.ErrorIs(t, err, context.Canceled)
	close(reserved)
	require.Zero(t, <-first)
	id, err := ids.Next(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, id)
}
