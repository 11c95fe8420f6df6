package peer

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSlowRequestOutlastsTheTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pieces = 4
		c, calls := connOn(t, nil, pieceBytes, 1)
		timeout := c.link.node.pool.cfg.Timeout
		own, other := net.Pipe()
		c.net, c.chunk, calls[0].deadline = own, make([]byte, pieces*pieceBytes), time.Now().Add(timeout)
		go func() {
			for range pieces {
				time.Sleep(timeout / 2)
				_, err := io.CopyN(io.Discard, other, pieceBytes)
				assert.NoError(t, err)
			}
			_, err := other.Write([]byte{1})
			assert.NoError(t, err)
		}()
		c.await(calls[0].deadline)
		require.NoError(t, c.writeChunk())
		_, err := own.Read(make([]byte, 1))
		require.NoError(t, err, "the response")
	})
}
