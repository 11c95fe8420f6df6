package kafka

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

func TestShareFetchWaits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 2}, func(x *shareTest) {
		m, start := x.member("m"), time.Now()
		require.Empty(x, m.fetch(m.request(10, 0, 1)))
		require.Equal(x, time.Minute, time.Since(start))

		m.Send(m.request(10))
		synctest.Wait()
		x.produce(0, "a")
		require.Equal(x, "a#1", m.receive())

		// The acknowledgement does not wait with the request, and another request ends the wait.
		m.Send(m.acknowledging(10, 0, 0, kgo.AckAccept))
		require.Zero(x, x.counts())
		m.Send(m.request(10))
		require.Empty(x, m.receive())
		other := x.member("m")
		other.epoch = m.epoch
		synctest.Wait()
		other.Send(other.request(10))
		require.Empty(x, m.receive())

		synctest.Wait()
		require.NoError(x, x.log.DeleteTopic(x.Context(), "t"))
		require.Contains(x, other.receive(), "partition error 3")
		require.Equal(x, "partition error 100 partition error 100", other.fetch(other.request(10)))
		require.Less(x, time.Since(start), 2*time.Minute)
		start = time.Now()
		require.Equal(x, "partition error 100 partition error 100", other.fetch(other.request(10)))
		require.Equal(x, time.Minute, time.Since(start), "a known error does not end the wait")
	})
}

func TestShareFetchLimits(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 3}, func(x *shareTest) {
		big := strings.Repeat(" ", 1000)
		x.produce(0, "a", "b", "c", "d")
		x.produce(2, "w"+big, "x"+big, "y"+big, "z"+big)
		m := x.member("m")
		require.Equal(x, "a#1", m.fetch(m.request(1, 0, 1, 2)))
		req := m.request(10)
		req.MaxBytes, req.MaxWaitMillis = 2500, 0
		require.Equal(x, "w       #1 x       #1", m.fetch(req), "the partitions alternate, and an empty one is skipped")
		require.Equal(x, "b#1 y       #1 z       #1", m.fetch(m.request(3)))

		req = m.request(10)
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: x.topic, Partitions: []int32{0}}}
		req.MaxWaitMillis = 1000
		require.Empty(x, m.fetch(req))
		m.epoch = -1
		require.Empty(x, m.fetch(m.request(10)))
		require.Equal(x, leat.QueueCounts{Ready: 8}, x.counts(), "closing also releases the records of a forgotten partition")
	})
}

func TestShareFetchStaysWithinMaxBytes(t *testing.T) {
	const partitions, each, maxBytes = 4, 12, 1 << 20
	inShareTest(t, leat.TopicConfig{Partitions: partitions, MaxMessageBytes: 2 << 20}, func(x *shareTest) {
		for i := range partitions * each {
			size := []int{10, 600_000, 200_000, 100_000, maxBytes + 1}[i%5]
			fixture.Produce(x.T, x.log, "t", int32(i%partitions), strings.Repeat(" ", size))
		}
		for _, id := range []string{"unread", "released"} {
			m, records := x.member(id), int64(0)
			for records < partitions*each {
				req := m.request(500, 0, 1, 2, 3)
				req.MaxBytes = maxBytes
				bytes, before := 0, records
				for _, p := range m.RoundTrip(req).(*kmsg.ShareFetchResponse).Topics[0].Partitions {
					bytes += len(p.Records)
					for _, r := range p.AcquiredRecords {
						records += r.LastOffset - r.FirstOffset + 1
					}
				}
				require.Greater(x, records, before, id)
				require.True(x, bytes <= maxBytes || records == before+1, "%d %s records have %d bytes", records-before, id, bytes)
			}
			m.epoch = -1
			require.Empty(x, m.fetch(m.request(0)))
		}
	})
}

// librdkafka may disconnect if a whole response exceeds MaxBytes by more than 512 bytes.
func TestShareFetchOfManyPartitionsStaysWithinMaxBytes(t *testing.T) {
	const partitions, maxBytes = 60, 4096
	inShareTest(t, leat.TopicConfig{Partitions: partitions}, func(x *shareTest) {
		var all []int32
		for p := range int32(partitions) {
			all = append(all, p)
		}
		x.produce(0, slices.Repeat([]string{strings.Repeat("v", 4000)}, 3)...)
		m := x.member("m")
		fetch := func(named ...int32) (records string, bytes int) {
			req := m.request(500, named...)
			req.MaxBytes = maxBytes
			resp := m.RoundTrip(req).(*kmsg.ShareFetchResponse)
			return summarize(x, resp), len(resp.AppendTo(nil))
		}
		began := time.Now()
		first, firstBytes := fetch(all...)
		second, secondBytes := fetch()
		require.LessOrEqual(x, max(firstBytes, secondBytes), maxBytes+512)
		require.Equal(x, "vvvvvvvv#1", first+second)
		require.Less(x, time.Since(began), time.Second)

		first, _ = fetch(all...)
		second, _ = fetch(all...)
		require.Equal(x, "vvvvvvvv#1", first+second, "a client that always names its partitions")
		require.Equal(x, "vvvvvvvv#1", m.fetch(m.request(500, all...)), "a large MaxBytes")
	})
}

func TestSelectionAfterFullShareFetch(t *testing.T) {
	inShareTest(t, leat.TopicConfig{Partitions: 1}, func(x *shareTest) {
		x.produce(0, "a", "b", "c")
		m := x.member("m")
		req := m.request(10, 0)
		req.MaxBytes = 150
		require.Equal(x, "a#1", m.fetch(req))
		ctx, cancel := context.WithCancel(x.Context())
		defer cancel()
		totals, err := x.log.CancelJobs(ctx, "g", leat.JobSelection{All: true, Progress: func(t leat.JobTotals) {
			if t.Examined > 1000 { // it would never end
				cancel()
			}
		}})
		require.NoError(x, err, "%+v", totals)
		require.EqualValues(x, 3, totals.Changed)
	})
}

// Members that do not read their responses keep others from acquiring records that would not fit in memory.
func TestShareFetchMemory(t *testing.T) {
	for size, fit := range map[int]int64{800 << 10: 2, 1<<20 + 1000: 1} { // below and above the reservation
		inShareTest(t, leat.TopicConfig{MaxMessageBytes: 2 << 20}, func(x *shareTest) {
			var members []*shareMember
			for i := range 5 {
				require.NoError(x, x.log.Update(x.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t", Value: make([]byte, size)}) }))
				m := x.member(strconv.Itoa(i))
				m.Send(m.request(1, 0))
				synctest.Wait()
				members = append(members, m)
			}
			for i, m := range members {
				require.Equal(x, min(fit+int64(i), 5), x.counts().InFlight)
				require.Contains(x, m.receive(), "#1")
			}
		}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 10, FetchBytes: 1 << 20, MemoryBytes: 2<<20 - 1, MemoryBytesPerAddr: 2<<20 - 1}))
	}
}

// A client over its quota acquires nothing, but its acknowledgements are applied.
func TestShareFetchQuota(t *testing.T) {
	inShareTest(t, leat.TopicConfig{}, func(x *shareTest) {
		value := strings.Repeat("v", 4000)
		x.produce(0, value, value)
		require.NoError(x, setQuota(x, kadm.NewClient(x.client()), quotaEntity("client-id", "*"), "consumer_byte_rate", 100))
		m, other := x.member("m"), x.member("m")
		resp := m.RoundTrip(m.request(10, 0)).(*kmsg.ShareFetchResponse)
		require.Equal(x, "vvvvvvvv#1", summarize(x, resp))
		require.InDelta(x, 30_000, resp.ThrottleMillis, 1_000)
		other.epoch = m.epoch
		resp = other.RoundTrip(other.acknowledging(10, 0, 0, kgo.AckAccept)).(*kmsg.ShareFetchResponse)
		require.Empty(x, summarize(x, resp))
		require.Positive(x, resp.ThrottleMillis)
		require.Equal(x, leat.QueueCounts{Ready: 1}, x.counts())
	})
}

func TestShareFetchLogAppendTime(t *testing.T) {
	inShareTest(t, leat.TopicConfig{TimestampType: leat.LogAppendTime}, func(x *shareTest) {
		start := time.Now()
		x.produce(0, "a")
		time.Sleep(time.Second)
		x.produce(0, "b")
		records := kafkatest.Consume(x.Context(), x, x.client(kgo.ConsumeTopics("t"), kgo.ShareGroup("g")), 2)
		for i, r := range records {
			require.EqualValues(x, 1, r.Attrs.TimestampType())
			require.WithinDuration(x, start.Add(time.Duration(i)*time.Second), r.Timestamp, 400*time.Millisecond)
		}
	})
}
