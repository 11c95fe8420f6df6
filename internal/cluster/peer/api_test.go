package peer

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/wiretest"
)

// randomResponse returns the bytes after the correlation ID of a valid random response.
func randomResponse(r *rand.Rand, a *api, version int16) []byte {
	resp := kmsg.ResponseForKey(int16(a.Key))
	wiretest.Fill(r, resp)
	resp.SetVersion(version)
	var b []byte
	if a.ResponseHeaderHasTags(version) {
		b = append(b, 0)
	}
	return resp.AppendTo(b)
}

const testDecodedMax = 16 << 20

// Responses round-trip in every version of every API. Truncated responses and trailing bytes are
// rejected.
func TestResponseRoundTrip(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for i := range apis {
		a := &apis[i]
		if i > 0 {
			require.Greater(t, a.Key, apis[i-1].Key)
		}
		require.LessOrEqual(t, a.Min, a.floor)
		require.LessOrEqual(t, a.floor, a.Max)
		require.Less(t, a.named, a.Max+1)
		for version := a.Min; version <= a.Max; version++ {
			b := randomResponse(r, a, version)
			got, err := decode(a, version, b, testDecodedMax)
			require.NoError(t, err, "%s %d", a.Key.Name(), version)
			again := got.AppendTo(nil)
			if a.ResponseHeaderHasTags(version) {
				again = append([]byte{0}, again...)
			}
			require.Len(t, again, len(b), "%s %d", a.Key.Name(), version)
			for cut := range b {
				_, err := decode(a, version, b[:cut], testDecodedMax)
				require.ErrorIs(t, err, ErrMalformed, "%s %d cut at %d of %d", a.Key.Name(), version, cut, len(b))
			}
			_, err = decode(a, version, append(b, 0), testDecodedMax)
			require.ErrorIs(t, err, ErrMalformed)
		}
	}
}

// FuzzAnswer checks that decoding a response never panics, and allocates no more than its layout
// allows.
func FuzzAnswer(f *testing.F) {
	r := rand.New(rand.NewPCG(3, 4))
	for i := range apis {
		for version := apis[i].floor; version <= apis[i].Max; version++ {
			f.Add(uint8(i), uint8(version), randomResponse(r, &apis[i], version))
		}
	}
	f.Fuzz(func(t *testing.T, which, version uint8, b []byte) {
		a := &apis[int(which)%len(apis)]
		v := a.Min + int16(version)%(a.Max-a.Min+1)
		const limit = 1 << 20
		var resp kmsg.Response
		var err error
		bound := uint64(limit + 8192 + 8*len(b))
		if cost, err := a.Response.Check(v, b, wire.Rules{Limit: limit}); err == nil {
			bound = uint64(cost) + 8192 + 8*uint64(len(b))
		}
		got := alloctest.Least(bound, func() { resp, err = decode(a, v, b, limit) })
		if got > bound {
			t.Errorf("%s %d: %d bytes took %d bytes, more than %d", a.Key.Name(), v, len(b), got, bound)
		}
		if err == nil {
			resp.AppendTo(nil)
		} else if resp != nil {
			t.Errorf("an answer beside the error %v", err)
		}
	})
}

// A request uses a version that supports the way it identifies topics.
func TestVersions(t *testing.T) {
	t.Parallel()
	id := [16]byte{1}
	produce := func(topics ...kmsg.ProduceRequestTopic) *kmsg.ProduceRequest {
		return &kmsg.ProduceRequest{Topics: topics}
	}
	fetchOffsets := func(topics ...kmsg.OffsetFetchRequestGroupTopic) *kmsg.OffsetFetchRequest {
		return &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{{Topics: topics}}}
	}
	for name, tt := range map[string]struct {
		req  kmsg.Request
		want versions
	}{
		"both":                     {produce(kmsg.ProduceRequestTopic{Topic: "t", TopicID: id}), versions{9, 13}},
		"name":                     {produce(kmsg.ProduceRequestTopic{Topic: "t"}), versions{9, 12}},
		"id":                       {produce(kmsg.ProduceRequestTopic{TopicID: id}), versions{13, 13}},
		"one by id, one by name":   {produce(kmsg.ProduceRequestTopic{TopicID: id}, kmsg.ProduceRequestTopic{Topic: "t"}), versions{13, 12}},
		"fetch by name":            {&kmsg.FetchRequest{Topics: []kmsg.FetchRequestTopic{{Topic: "t"}}}, versions{12, 12}},
		"fetch by id":              {&kmsg.FetchRequest{Topics: []kmsg.FetchRequestTopic{{TopicID: id}}}, versions{13, 18}},
		"commit by id":             {&kmsg.OffsetCommitRequest{Topics: []kmsg.OffsetCommitRequestTopic{{TopicID: id}}}, versions{10, 10}},
		"all offsets of a group":   {fetchOffsets(), versions{9, 9}},
		"offsets by id":            {fetchOffsets(kmsg.OffsetFetchRequestGroupTopic{TopicID: id}), versions{10, 10}},
		"an API with names only":   {&kmsg.ListOffsetsRequest{}, versions{6, 11}},
		"a request without topics": {&kmsg.HeartbeatRequest{}, versions{3, 4}},
	} {
		require.Equal(t, tt.want, findAPI(tt.req.Key()).versions(tt.req), name)
	}
	require.Nil(t, findAPI(int16(kmsg.LeaderAndISR)))
	require.Equal(t, wire.ErrMalformed, ErrMalformed)
}
