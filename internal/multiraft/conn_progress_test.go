package multiraft

import (
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// The peer moves a byte every other second, and then stalls.
func TestDeadlinesMeasureLackOfProgress(t *testing.T) {
	const moved, wait = 20, 5 * time.Second
	read := func(c net.Conn, b []byte) (int, error) { return io.ReadFull(c, b) }
	for name, tc := range map[string]struct {
		own, peer func(net.Conn, []byte) (int, error)
	}{"read": {read, net.Conn.Write}, "write": {net.Conn.Write, read}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				own, peer := net.Pipe()
				go func() {
					for range moved {
						time.Sleep(2 * time.Second)
						if _, err := tc.peer(peer, []byte{1}); err != nil {
							t.Error(err)
						}
					}
				}()
				began := time.Now()
				n, err := tc.own(&progressConn{Conn: own, readWait: wait, writeWait: wait}, make([]byte, 2*moved))
				require.ErrorIs(t, err, os.ErrDeadlineExceeded)
				require.Equal(t, moved, n)
				require.LessOrEqual(t, time.Since(began), moved*2*time.Second+2*wait)
			})
		})
	}
}

// fullSocket has a full buffer that drains too slowly to wake a writer.
type fullSocket struct {
	net.Conn
	deadline time.Time
	free     int
}

func (s *fullSocket) SetWriteDeadline(t time.Time) error {
	s.deadline = t
	return nil
}

func (s *fullSocket) Write(b []byte) (int, error) {
	n := min(len(b), s.free)
	if n == len(b) {
		return n, nil
	}
	time.Sleep(time.Until(s.deadline))
	s.free = 1
	return n, os.ErrDeadlineExceeded
}

func TestWriteWaitsForASlowlyDrainingSocket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, err := (&progressConn{Conn: new(fullSocket), writeWait: time.Second}).Write(make([]byte, 3))
		require.NoError(t, err)
		require.Equal(t, 3, n)
	})
}
