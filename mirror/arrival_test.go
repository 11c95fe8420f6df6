package mirror

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/table/expiry"
)

func TestArrivalWithUnsetClock(t *testing.T) {
	r := &route{source: &topic{keeps: retention{millis: unlimited}}, target: &topic{keeps: retention{millis: 86_400_000, config: rowTTL}}}
	check := func(at int64, value []byte, headers ...kgo.RecordHeader) error {
		return r.checkArrival(&kgo.Record{Timestamp: time.UnixMilli(at), Value: value, Headers: headers}, at, 1000)
	}
	assert.ErrorIs(t, check(1000, []byte("row")), ErrTargetRetention)
	assert.NoError(t, check(-1, []byte("no timestamp")))
	assert.NoError(t, check(1000, []byte("own deadline"), kgo.RecordHeader{Key: expiry.Header}))
	assert.NoError(t, check(1000, nil))
}

func FuzzPlaceIn(f *testing.F) {
	for _, seed := range []string{"id/1/2", "id/-1/2", "id/4294967295/2", "id/"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		at, _ := placeIn([]leat.Header{{Key: OriginHeader, Value: value}}, "id")
		assert.True(t, at.partition >= 0 && at.offset >= 0)
	})
}
