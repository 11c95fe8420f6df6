package wire_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat/internal/wire"
)

func TestDigestHasTheStoredChecksum(t *testing.T) {
	const timestamp, stored = 1_700_000_000_000, uint32(0x53c0045f)
	assert.Equal(t, stored, wire.Checksum(timestamp, []byte("key"), []byte("value")))
	key, value := wire.Digest(timestamp, []byte("key"), []byte("value"))
	assert.Equal(t, stored, wire.Checksum(timestamp, key, value))
}
