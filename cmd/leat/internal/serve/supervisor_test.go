package serve

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestReportStateSendsEachChangeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		states := []error{errors.New("a"), errors.New("a"), errors.New("b\nREADY=1"), nil}
		var sent []string
		reportState(ctx, func(context.Context) (err error) {
			err, states = states[0], states[1:]
			return err
		}, func(state string) { sent = append(sent, state) })
		require.Equal(t, []string{"STATUS=a", "STATUS=b; READY=1", "READY=1\nSTATUS=serving", "STOPPING=1\nSTATUS=shutting down"}, sent)
	})
}
