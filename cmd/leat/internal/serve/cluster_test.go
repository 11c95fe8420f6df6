package serve

import (
	"errors"
	"fmt"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/base"
)

func TestAwaitEndGivesDiskAdviceOnlyForDiskFailure(t *testing.T) {
	for cause, want := range map[error]bool{syscall.EIO: true, base.ErrAddressConflict: false, leat.ErrNodeRemoved: false} {
		failed := make(chan error, 1)
		failed <- fmt.Errorf("%w: %w", leat.ErrStorageFailed, cause)
		err := awaitEnd(t.Context(), failed)
		require.ErrorIs(t, err, cause)
		_, hinted := errors.AsType[*cli.HintError](err)
		require.Equal(t, want, hinted, cause)
	}
}
