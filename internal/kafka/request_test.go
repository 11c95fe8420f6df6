package kafka

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/wiretest"
)

// randomRequest returns the frame of a random valid request.
func randomRequest(r *rand.Rand, a *api, version int16) []byte {
	req := a.Key.Request()
	wiretest.Fill(r, req)
	req.SetVersion(version)
	b := binary.BigEndian.AppendUint16(nil, uint16(a.Key))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	b = binary.BigEndian.AppendUint32(b, 7)
	b = append(b, 0, 2, 'm', 'e')
	if a.Flexible(version) {
		b = append(b, 0)
	}
	return req.AppendTo(b)
}

// Requests round-trip in every version of every API. Truncated requests are rejected, and trailing
// bytes are ignored.
func TestRequests(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	require.Len(t, apis(), len(wire.APIs))
	for i := range apis() {
		a := &apis()[i]
		require.Same(t, &wire.APIs[i], a.API)
		for version := a.Min; version <= a.Max; version++ {
			frame := randomRequest(r, a, version)
			got, err := parseRequest(frame)
			require.NoError(t, err, "%s %d", a.Key.Name(), version)
			require.Equal(t, "me", string(got.clientID))
			require.EqualValues(t, 7, got.correlationID)
			decoded, err := got.decode()
			require.NoError(t, err)
			again := decoded.AppendTo(nil)
			require.Equal(t, len(got.body), len(again), "%s %d", a.Key.Name(), version)
			for cut := range frame {
				_, err := parseRequest(frame[:cut])
				require.ErrorIs(t, err, errMalformed, "%s %d cut at %d of %d", a.Key.Name(), version, cut, len(frame))
			}
			longer, err := parseRequest(append(frame, 0, 1, 2))
			require.NoError(t, err)
			decoded, err = longer.decode()
			require.NoError(t, err)
			require.Equal(t, again, decoded.AppendTo(nil), "%s %d", a.Key.Name(), version)
		}
	}
}

// Input that would make kmsg spin or over-allocate is rejected before decoding.
func TestRequestsRejectMalformed(t *testing.T) {
	header := func(key kmsg.Key, version int16) []byte {
		b := []byte{0, byte(key), 0, byte(version), 0, 0, 0, 1, 0, 0}
		if findAPI(int16(key)).Flexible(version) {
			b = append(b, 0)
		}
		return b
	}
	huge := []byte{0xff, 0xff, 0xff, 0xff, 0x0f}
	replica := append([]byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0}, huge...)
	fetch := append(header(kmsg.Fetch, 15), make([]byte, 4+4+4+1+4+4)...)
	fetch = append(fetch, 1, 1, 1, 1, 1, byte(len(replica)))
	for name, frame := range map[string][]byte{
		"tag count of the header":              append([]byte{0, 18, 0, 3, 0, 0, 0, 1, 0, 0}, huge...),
		"tag count of the request":             append(append(header(kmsg.ApiVersions, 3), 1, 1), huge...),
		"tag count within a tag":               append(fetch, replica...),
		"tag longer than the rest":             append(header(kmsg.ApiVersions, 3), 1, 1, 1, 5, 100),
		"array of -2":                          append(header(kmsg.Metadata, 4), 0xff, 0xff, 0xff, 0xfe, 0),
		"array of 2^31-1":                      append(header(kmsg.Metadata, 4), 0x7f, 0xff, 0xff, 0xff, 0),
		"array as long as the remaining bytes": append(header(kmsg.Metadata, 4), 0, 0, 0, 4, 0, 0, 0, 0),
		"compact array of 2^32-2":              append(header(kmsg.Metadata, 9), huge...),
		"string beyond the end":                append(header(kmsg.FindCoordinator, 0), 0, 10, 'a'),
		"varint of six bytes":                  append(header(kmsg.Metadata, 9), 0x80, 0x80, 0x80, 0x80, 0x80, 0),
		"varint of over 32 bits":               append(header(kmsg.Metadata, 9), 0xff, 0xff, 0xff, 0xff, 0x1f),
		"client id beyond the end":             {0, 18, 0, 0, 0, 0, 0, 1, 0, 9},
		"client id of length -2":               {0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xfe},
		"nothing":                              {},
		"too many elements to count":           append(append(header(kmsg.Metadata, 3), 0, 8, 0, 0), make([]byte, 2<<19)...),
	} {
		t.Run(name, func(t *testing.T) {
			_, err := parseRequest(frame)
			require.ErrorIs(t, err, errMalformed)
		})
	}
}

// librdkafka encodes the null array for all topics in four bytes instead of one. Kafka reads the
// first byte and ignores three trailing bytes.
func TestMetadataOfLibrdkafka(t *testing.T) {
	frame := []byte("\x00\x03\x00\x0d\x00\x00\x00\x03\x00\x07rdkafka\x00\x00\x00\x00\x00\x01\x00\x00")
	req, err := parseRequest(frame)
	require.NoError(t, err)
	decoded, err := req.decode()
	require.NoError(t, err)
	require.Nil(t, decoded.(*kmsg.MetadataRequest).Topics)
}

func FuzzRequest(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range apis() {
		for version := apis()[i].Min; version <= apis()[i].Max; version++ {
			f.Add(randomRequest(r, &apis()[i], version))
		}
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		req, err := parseRequest(frame)
		if err != nil || req.api == nil || !req.supported {
			return
		}
		var decoded kmsg.Request
		// A request's estimated cost is at least what decoding allocates.
		bound := uint64(4096 + 4*len(frame) + int(req.cost))
		if got := alloctest.Least(bound, func() { decoded, err = req.decode() }); got > bound {
			t.Errorf("%d bytes with estimated cost %d allocated %d bytes, more than %d", len(frame), req.cost, got, bound)
		}
		if err == nil {
			decoded.AppendTo(nil)
		} else if decoded != nil {
			t.Error(fmt.Errorf("got both a request and the error %w", err))
		}
	})
}
