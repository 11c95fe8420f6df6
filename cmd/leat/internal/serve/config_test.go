package serve

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConfigAdvertisedWithoutHost(t *testing.T) {
	t.Parallel()
	hostname, err := os.Hostname()
	require.NoError(t, err)
	for listen, want := range map[string]string{"127.0.0.1": "127.0.0.1", "": hostname, "0.0.0.0": hostname} {
		c, err := configIn(t, "server.properties", "listeners=PLAINTEXT://"+listen+":1\nadvertised.listeners=PLAINTEXT://:2")
		require.NoError(t, err)
		require.Equal(t, want+":2", c.advertise)
	}
}
