package table

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// storedPosition must stay readable, and mean the same, in every later version.
const storedPosition = "AQEBAgMAAAAAAAAAAAAAAAAAeiKSlEhz38ECAAAArAKRA-TLjucDYWJ1wEzR"

func TestPositionText(t *testing.T) {
	want := Position{topic: engine.TopicID{1, 2, 3}, keys: fingerprint(storetype.KeyRange{From: []byte("a"), To: []byte("b")}), scanning: true, lastKey: "ab", base: []cursor{{}, {next: 300}}}
	want.base[1].see(&engine.Record{Offset: 400, Timestamp: time.UnixMilli(1e12), Key: []byte("ab"), Value: []byte("value")})
	text, err := want.MarshalText()
	require.NoError(t, err)
	require.Equal(t, storedPosition, string(text))
	var got Position
	require.NoError(t, got.UnmarshalText(text))
	for i := range text[1:] {
		require.ErrorIs(t, got.UnmarshalText(text[:i+1]), ErrInvalidPosition)
		changed := []byte(storedPosition)
		changed[i] ^= 1
		require.ErrorIs(t, got.UnmarshalText(changed), ErrInvalidPosition)
	}
	require.Equal(t, want, got)
	require.NoError(t, got.UnmarshalText(nil))
	require.True(t, got.IsZero())
}

// Moving a position leaves its earlier copies unchanged, and copies the cursors only once in many moves.
func TestPositionMove(t *testing.T) {
	const partitions = 100
	p := Position{base: make([]cursor, partitions)}
	var copies []Position
	for n := range 5 * partitions {
		p.move(int32(n%partitions), cursor{next: base.Offset(n/partitions + 1)})
		copies = append(copies, p)
	}
	for n, c := range copies {
		sum := 0
		for _, at := range c.cursors() {
			sum += int(at.next)
		}
		require.Equal(t, n+1, sum)
	}
	require.Zero(t, testing.AllocsPerRun(1000, func() { p.move(0, cursor{}) }))
}

func FuzzPosition(f *testing.F) {
	b, err := base64.RawURLEncoding.DecodeString(storedPosition)
	require.NoError(f, err)
	f.Add(b[:len(b)-crc32.Size])
	f.Fuzz(func(t *testing.T, b []byte) {
		var p, again Position
		b = binary.BigEndian.AppendUint32(b[:len(b):len(b)], crc32.ChecksumIEEE(b))
		if err := p.UnmarshalText(base64.RawURLEncoding.AppendEncode(nil, b)); err != nil {
			require.ErrorIs(t, err, ErrInvalidPosition)
			return
		}
		text, err := p.MarshalText()
		require.NoError(t, err)
		require.NoError(t, again.UnmarshalText(text))
		require.Equal(t, p, again)
	})
}
