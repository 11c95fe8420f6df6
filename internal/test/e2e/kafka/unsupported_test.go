package kafka

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestUnsupportedRequestIsLogged(t *testing.T) {
	const message = `level=WARN msg="kafka: unsupported request rejected" client=127.0.0.1 `
	synctest.Test(t, func(t *testing.T) {
		var lines fixture.LogBuffer
		log := leattest.New(t, leattest.WithConfig(func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(&lines, nil)) }))
		addr, dial := leattest.ServeKafkaInMemory(t, log)
		// send returns what the request has logged. Its body is an empty Produce request.
		send := func(key kmsg.Key, version int16, clientID string) string {
			frame := binary.BigEndian.AppendUint32(nil, uint32(20+len(clientID)))
			frame = binary.BigEndian.AppendUint16(frame, uint16(key))
			frame = binary.BigEndian.AppendUint16(frame, uint16(version))
			frame = binary.BigEndian.AppendUint32(frame, 1)
			frame = binary.BigEndian.AppendUint16(frame, uint16(len(clientID)))
			frame = append(append(frame, clientID...), make([]byte, 10)...)
			conn, err := dial(t.Context(), "tcp", addr)
			require.NoError(t, err)
			before := len(lines.String())
			_, err = kafkatest.Wrap(t, conn).Write(frame)
			require.NoError(t, err)
			time.Sleep(time.Millisecond)
			return lines.String()[before:]
		}
		for _, tt := range []struct {
			key      kmsg.Key
			version  int16
			clientID string
			want     string // empty if nothing is logged
		}{
			{kmsg.OffsetCommit, 1, "old", "client_id=old api=OffsetCommit api_key=8 version=1 supported_versions=2-10 "},
			{kmsg.Metadata, 99, "new", "client_id=new api=Metadata api_key=3 version=99 supported_versions=0-13 "},
			{kmsg.Metadata, -1, "negative", "client_id=negative api=Metadata api_key=3 version=-1 "},
			{kmsg.Produce, 2, "advertised", "client_id=advertised api=Produce api_key=0 version=2 supported_versions=3-13 "},
			{kmsg.DescribeQuorum, 0, "known", "client_id=known api=DescribeQuorum api_key=55 version=0 supported_versions=none "},
			{kmsg.UnregisterBroker, 0, "clustered", "client_id=clustered api=UnregisterBroker api_key=64 version=0 supported_versions=none "},
			{9999, 0, "unknown", "client_id=unknown api=Unknown api_key=9999 version=0 supported_versions=none "},
			{9999, 0, "a\nb\x1b\xff", "client_id=\"a\ufffdb\ufffd\ufffd\" "},
			{9999, 0, strings.Repeat("x", 30_000), "client_id=" + strings.Repeat("x", 300) + "... "},
			{kmsg.ApiVersions, 99, "negotiating", ""},
			{kmsg.ApiVersions, 0, "supported", ""},
			{kmsg.OffsetCommit, 1, "old", ""}, // a repetition
		} {
			got := send(tt.key, tt.version, tt.clientID)
			if tt.want == "" {
				require.Empty(t, got, tt.clientID)
			} else {
				require.Contains(t, got, message+tt.want)
			}
		}

		for i := range 50 {
			send(kmsg.OffsetCommit, 1, fmt.Sprint("client-", i))
		}
		require.Equal(t, 10, lines.Count(message), "lines per minute")
		time.Sleep(time.Minute)
		require.Contains(t, send(kmsg.OffsetCommit, 1, "old"), "others_since_last_line=49")
	})
}
