package console_test

import (
	"net/http"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// TestSmallBatchesCostBoundedMemory stores batches that are small when compressed and expensive as Go
// values, and counts all bytes that each page allocates.
func TestSmallBatchesCostBoundedMemory(t *testing.T) {
	const size = 5 << 20 // more than a reader's own buffer
	shapes := map[string]func(b *recordbatch.Builder) error{
		"json": func(b *recordbatch.Builder) error {
			return b.Append(0, nil, []byte(`{"id":"x","items":[`+strings.Repeat(`{"a":1},`, size/8)+"0]}"), nil)
		},
		"escapes": func(b *recordbatch.Builder) error {
			return b.Append(0, nil, []byte(`{"id":"`+strings.Repeat(`\n`, size/2)+`x"}`), nil)
		},
		"headers": func(b *recordbatch.Builder) error {
			return b.Append(0, nil, []byte("x"), make([]recordbatch.RecordHeader, size/4))
		},
		"header": func(b *recordbatch.Builder) error {
			return b.Append(0, nil, []byte("x"), []recordbatch.RecordHeader{{Value: make([]byte, size)}})
		},
		"records": func(b *recordbatch.Builder) (err error) {
			for i := 0; i < size/20 && err == nil; i++ {
				err = b.Append(0, nil, nil, nil)
			}
			return err
		},
	}
	log := leattest.New(t)
	conn, c := kafkatest.Dial(t, leattest.ServeKafka(t, log)), newConsole(t, log)
	for topic, shape := range shapes {
		makeTopic(t, log, topic, 1)
		produceBatch(t, conn, topic, batchtest.New(t, recordbatch.FinishOptions{ProducerID: -1, Codec: recordbatch.Zstd}, shape))
	}
	require.NoError(t, c.PinSnapshot(t.Context()))
	require.Equal(t, http.StatusOK, request{}.to(t, c).Code) // parses the templates
	for topic := range shapes {
		for _, page := range []string{"find?where=json&name=id&text=x", "find?text=absent&from=offset&offset=0", "records?", "record?partition=0&offset=0"} {
			page += "&topic=" + topic
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			w := request{page: page}.to(t, c)
			runtime.ReadMemStats(&after)
			require.Equal(t, http.StatusOK, w.Code, page)
			require.NotContains(t, w.Body.String(), "Aborted:", page)
			require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(6*size), page)
		}
	}
}

func produceBatch(t *testing.T, conn *kafkatest.Conn, topic string, batch []byte) {
	req := &kmsg.ProduceRequest{Version: 7, Acks: -1, TimeoutMillis: 60_000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}}
	require.Zero(t, conn.RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode)
}

// TestSearchWithMoreMatchesThanItKeeps finds a dense run of matches that one step of the scan covers.
func TestSearchWithMoreMatchesThanItKeeps(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	values := make([]string, 11_000)
	for i := 4500; i < 6500; i++ {
		values[i] = "needle"
	}
	produceBatch(t, kafkatest.Dial(t, leattest.ServeKafka(t, log)), "t", batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: -1}, 0, values...))
	v := visit(t, "/", newConsole(t, log))
	for from, first := range map[string]int{"oldest": 4500, "newest": 6000} {
		rows, last := v.find("topic=t&text=needle&from=" + from)
		require.Equal(t, 500, last.Found)
		seen := make(map[int]bool)
		for _, m := range regexp.MustCompile(`offset=(\d+)`).FindAllStringSubmatch(rows, -1) {
			at, err := strconv.Atoi(m[1])
			require.NoError(t, err)
			require.True(t, first <= at && at < first+500, "%s: offset %d", from, at)
			seen[at] = true
		}
		require.Len(t, seen, 500, from)
	}
}
