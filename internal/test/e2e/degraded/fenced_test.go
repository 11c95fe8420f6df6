package degraded

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNodeThatStaysFencedRaisesAnAlert(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		alerted := func() bool { return strings.Contains(c.alerts(1), "node 3 is fenced") }
		c.Stop(3)
		require.Greater(t, c.await(70*time.Second, "the alert", alerted), 50*time.Second, "a restart raises none")
		c.Start(3)
		c.await(5*time.Second, "its end", func() bool { return !alerted() })
	}, oneShard)
}
