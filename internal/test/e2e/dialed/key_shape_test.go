package dialed

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestKeyShapeWithoutPermissionToAlter(t *testing.T) {
	var p permissions
	run(t, func(t *testing.T, s *site) {
		openText := func(l *leat.Log, name string) error {
			return fixture.OnlyError(leat.OpenTable(t.Context(), l, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
		}
		openInts := func(l *leat.Log, name string) error {
			return fixture.OnlyError(leat.OpenTable(t.Context(), l, name, leat.IntCodec[int](), leat.StringCodec(), leat.TopicConfig{}))
		}
		openTable(t, s.log)
		p.only("read topic rows", "read topic new", "create topic new")
		client := s.dial("a")
		require.NoError(t, openText(client, "rows"))
		require.NoError(t, openInts(s.log, "rows"), "the client has stored no shape")
		require.ErrorContains(t, openText(s.dial("b"), "rows"), "key shape")

		require.NoError(t, openText(client, "new"))
		require.ErrorContains(t, openInts(s.log, "new"), "key shape", "a new table is created with its shape")
	}, p.option())
}
