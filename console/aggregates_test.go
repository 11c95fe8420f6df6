package console_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestAggregates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		fixture.OpenAggregates(t, leattest.Dial(t, log))
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		require.Contains(t, words(v.see("topics")), "usage.v1 calls running 0 0 usage.v2 calls failed "+fixture.AggregateFailure+" 3 0")
		overview := words(v.see(""))
		require.Equal(t, 1, strings.Count(overview, "usage.v2 has stopped: "+fixture.AggregateFailure))
		require.NotContains(t, overview, "Group usage")
	})
}
