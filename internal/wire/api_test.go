package wire_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/wiretest"
)

// message is the interface common to kmsg's requests and responses.
type message interface {
	SetVersion(v int16)
	IsFlexible() bool
	AppendTo(b []byte) []byte
	ReadFrom(b []byte) error
}

// The layouts match kmsg's encoding in every version of every API. Truncated messages and trailing
// bytes are rejected.
func TestAPIs(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for i := range wire.APIs {
		a := &wire.APIs[i]
		if i > 0 {
			require.Greater(t, a.Key, wire.APIs[i-1].Key)
		}
		require.Same(t, a, wire.Find(int16(a.Key)))
		require.LessOrEqual(t, a.Max, a.Key.Request().MaxVersion())
		for version := a.Min; version <= a.Max; version++ {
			for kind, make := range map[string]func() message{
				"request":  func() message { return a.Key.Request() },
				"response": func() message { return a.Key.Response() },
			} {
				layout := a.Request
				if kind == "response" {
					layout = a.Response
				}
				name := fmt.Sprintf("%s %s, version %d", a.Key.Name(), kind, version)
				for range testenv.Size(4, 30) {
					m := make()
					wiretest.Fill(r, m)
					m.SetVersion(version)
					require.Equal(t, m.IsFlexible(), a.Flexible(version), name)
					b := m.AppendTo(nil)
					rules := wire.Rules{Limit: 16 << 20}
					_, err := layout.Check(version, b, rules)
					require.NoError(t, err, name)
					again := make()
					again.SetVersion(version)
					require.NoError(t, again.ReadFrom(b), name)
					require.Len(t, again.AppendTo(nil), len(b), name)
					for cut := range b {
						_, err = layout.Check(version, b[:cut], rules)
						require.ErrorIs(t, err, wire.ErrMalformed, "%s, cut at %d of %d", name, cut, len(b))
					}
					_, err = layout.Check(version, append(b, 0), rules)
					require.ErrorIs(t, err, wire.ErrMalformed, name)
				}
			}
		}
	}
	require.Nil(t, wire.Find(int16(kmsg.LeaderAndISR)))
}
