package topicconfig

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
)

func TestRemotePropertiesReadBackAsWritten(t *testing.T) {
	for _, written := range []map[string]string{
		{"remote.storage.enable": "false", "remote.log.copy.disable": "false", "local.retention.ms": "-2", "local.retention.bytes": "-2"},
		{"remote.storage.enable": "true", "local.retention.ms": "0", "local.retention.bytes": "-1"},
	} {
		stored, err := FromSettings("t", engine.Settings{Properties: written}, slog.Default()).Encode()
		require.NoError(t, err)
		c, err := Decode(stored)
		require.NoError(t, err)
		require.Equal(t, written, c.Written())
	}
}

func TestRemotePropertiesOfEarlierVersionsAreKept(t *testing.T) {
	texts := map[string]string{"local.retention.ms": "60000", "remote.log.copy.disable": "true", "remote.storage.enable": "false"}
	c, err := Decode(engine.Stored{Config: []byte("{}"), Texts: texts})
	require.NoError(t, err)
	require.Equal(t, time.Minute, c.LocalRetention)
	require.Equal(t, texts, c.Written())
}
