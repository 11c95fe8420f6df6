package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// produceDropper is a connection that loses Produce requests.
type produceDropper struct{ net.Conn }

func (c produceDropper) Write(frame []byte) (int, error) {
	if kmsg.Key(binary.BigEndian.Uint16(frame[4:])) == kmsg.Produce {
		return len(frame), nil
	}
	return c.Conn.Write(frame)
}

// The interrupt comes after the last record was sent, while the command waits for acknowledgements.
func TestInterruptBoundsWaitForAcknowledgements(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"produce t", "bench produce --topic t --records 3"} {
		t.Run(line, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log := newLog(t)
				_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
				require.NoError(t, err)
				addr, dial := leattest.ServeKafkaInMemory(t, log)
				var stderr bytes.Buffer
				a := newApp(strings.NewReader("a\n"), io.Discard, &stderr, func(string) string { return "" })
				a.client.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := dial(ctx, network, addr)
					return produceDropper{conn}, err
				}
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				began := time.Now()
				status := a.run(ctx, append(strings.Fields(line), "--brokers", addr))
				require.NotEqual(t, exitOK, status)
				require.InDelta(t, (time.Second + defaultTimeout).Seconds(), time.Since(began).Seconds(), 0.5, stderr.String())
			})
		})
	}
}
