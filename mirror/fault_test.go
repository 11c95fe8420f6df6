package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/mirror"
)

// This file has a test for each row of the fault table in docs/reference/mirror.md, except for those in resume_test.go.

// committed returns the state of partition 0 in the source group.
func (w *world) committed() mirrorstate.State {
	all, err := w.source.GroupOffsets(w.t.Context(), group)
	require.NoError(w.t, err)
	o := all[leat.TopicPartition{Topic: "in"}]
	return mirrorstate.Decode(int64(o.Offset), o.Metadata)
}

func TestOutageEndsWithin30Seconds(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Retention: leat.Forever})
		m := w.start()
		m.flush()
		outages := []time.Duration{testenv.Size(10*time.Minute, 3*time.Hour)}
		for d := 100 * time.Millisecond; d < time.Minute; d += testenv.Size[time.Duration](4100, 300) * time.Millisecond {
			outages = append(outages, d)
		}
		sent, worst := 0, time.Duration(0)
		for _, l := range []*link{w.target.link, w.source.link} {
			for _, d := range outages {
				l.cut()
				time.Sleep(d / 2)
				w.source.add(0, fmt.Sprint(sent))
				sent++
				time.Sleep(d / 2)
				l.restore()
				took := await(t, "copy", func() bool { return m.Status().Records == int64(sent) })
				require.Less(t, took, 30*time.Second, "after an outage of %v", d)
				worst = max(worst, took)
				time.Sleep(time.Minute)
				require.NoError(t, m.Status().Err())
			}
		}
		t.Log("slowest recovery:", worst)
		assert.Equal(t, numbers(0, sent), w.target.copies(0))
	})
}

func TestOutageIsLoggedOnce(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 4})
		w.source.add(0, "a")
		w.target.link.refuse(true)
		m := w.start()
		time.Sleep(20 * time.Minute)
		assert.ErrorContains(t, m.Status().Err(), "connection refused")
		assert.EqualValues(t, 1, m.Status().Lag())
		assert.Contains(t, w.committed().Error, "connection refused", "the console reads it there")
		assert.Equal(t, 1, strings.Count(w.logs.String(), "level=WARN"))
		assert.Less(t, m.Status().Failures, int64(200), "the backoff grows")
		err := m.tryFlush(time.Minute)
		assert.ErrorIs(t, err, context.DeadlineExceeded)
		assert.ErrorContains(t, err, "connection refused")

		w.target.link.refuse(false)
		m.flush()
		time.Sleep(time.Minute)
		assert.Empty(t, w.committed().Error)
		assert.Equal(t, 1, strings.Count(w.logs.String(), "resolved: "))
	})
}

func TestStalledConnectionNeverShowsZeroLag(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		assert.EqualValues(t, -1, m.Status().Lag())
		w.source.add(0, "0")
		m.flush()

		w.target.link.cut()
		w.source.add(0, "1")
		time.Sleep(time.Minute)
		w.source.add(0, "2", "3")
		time.Sleep(6 * time.Second)
		assert.EqualValues(t, 3, m.Status().Lag())
		assert.ErrorContains(t, m.Status().Err(), "target")
		w.target.link.restore()
		m.flush()

		w.source.link.cut()
		w.source.add(0, "4")
		time.Sleep(16 * time.Second)
		assert.EqualValues(t, -1, m.Status().Lag())
		assert.ErrorContains(t, m.Status().Err(), "source")
		w.source.link.restore()
		m.flush()
		assert.Equal(t, numbers(0, 5), w.target.copies(0))
		m.stop()
		assert.EqualValues(t, -1, m.Status().Lag())
	})
}

func TestSlowLinkMakesProgress(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		w.source.add(0, padded(numbers(0, 1000), 1000)...)
		m.flush()
		for _, s := range []*site{w.source, w.target} { // the windows have grown, and one batch now takes longer than a timeout
			s.link.net.SlowAll(faultnet.Conditions{Latency: 300 * time.Millisecond})
			s.link.byteTime.Store(int64(time.Second) / (40 << 10))
		}
		w.source.add(0, padded(numbers(1000, 2000), 1000)...)
		m.flush()
		w.source.link.byteTime.Store(0)
		w.target.link.byteTime.Store(0)
		time.Sleep(time.Minute)
		got := unpadded(w.target.copies(0))
		if !w.exactlyOnce {
			got = firsts(got)
		}
		assert.Equal(t, numbers(0, 2000), got)
	})
}

func TestLostResponseRepeatsNothing(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		m := w.start()
		m.flush()
		type place struct {
			*link
			api kmsg.Key
		}
		places := []place{{w.target.link, kmsg.Produce}, {w.source.link, kmsg.OffsetCommit}}
		if w.exactlyOnce {
			places = append(places, place{w.target.link, kmsg.AddOffsetsToTxn}, place{w.target.link, kmsg.TxnOffsetCommit}, place{w.target.link, kmsg.EndTxn})
		}
		sent := 0
		for _, p := range places {
			for _, outage := range []time.Duration{0, time.Minute} {
				sprung := p.before(p.api, p.loseResponses)
				w.source.add(0, fmt.Sprint(sent))
				sent++
				<-sprung
				time.Sleep(outage)
				p.restore()
				m.flush()
				require.Equal(t, numbers(0, sent), w.target.copies(0), "%s, outage of %v", p.api.Name(), outage)
				time.Sleep(time.Minute)
			}
		}
	})
}

// A ping tries each seed in turn, so it can outlast an outage and succeed.
func TestOutageWithinOnePingRepeatsNothing(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		link, seeds := w.target.link, slices.Repeat([]string{siteAddr}, 5)
		m := run(t, w.source.link.endpoint(), mirror.Remote(kgo.SeedBrokers(seeds...), kgo.Dialer(link.dial)), w.config())
		m.flush()
		for i := range 12 {
			outage := time.Duration(20+2*i) * time.Second
			sprung := link.before(kmsg.Produce, link.loseResponses)
			w.source.add(0, fmt.Sprint(i))
			<-sprung
			time.Sleep(outage)
			link.restore()
			m.flush()
			require.Equal(t, numbers(0, i+1), w.target.copies(0), "outage of %v", outage)
		}
		assert.NotContains(t, w.logs.String(), "not acknowledged in time")
	})
}

func TestOutageDuringRecoveryRepeatsNothing(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "0")
		m, link := w.start(), w.target.link
		m.flush()
		sprung := link.before(kmsg.Produce, link.loseResponses)
		w.source.add(0, "1")
		<-sprung
		sprung = link.before(kmsg.Fetch, link.cut) // the round is acknowledged, and the target is not verified yet
		link.restore()
		<-sprung
		time.Sleep(5 * time.Minute)
		assert.ErrorContains(t, m.Status().Err(), "target")
		link.restore()
		m.flush()
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
		assert.NoError(t, m.Status().Err())
	})
}

func TestTransactionWithUnknownOutcomeCountsOnce(t *testing.T) {
	for name, fault := range map[string]func(*link){"committed": (*link).loseResponses, "aborted": (*link).cut} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, true, func(t *testing.T, w *world) {
				w.source.create("in", leat.TopicConfig{})
				m := w.start()
				m.flush()
				sprung := w.target.link.before(kmsg.EndTxn, func() { fault(w.target.link) })
				w.source.add(0, "0", "1")
				<-sprung
				time.Sleep(2 * time.Minute)
				w.target.link.restore()
				m.flush()
				assert.Equal(t, numbers(0, 2), w.target.copies(0))
				assert.EqualValues(t, 2, m.Status().Records)
				assert.EqualValues(t, 2, m.Status().Bytes)
				assert.NotZero(t, m.partition(0).LastCopy)
			})
		})
	}
}

func TestCrashAtEachStep(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		apis := []kmsg.Key{kmsg.Produce, kmsg.OffsetCommit}
		if w.exactlyOnce {
			apis = append(apis, kmsg.AddOffsetsToTxn, kmsg.TxnOffsetCommit, kmsg.EndTxn)
		}
		var want []string
		for _, api := range apis {
			l := w.target.link
			if api == kmsg.OffsetCommit {
				l = w.source.link
			}
			for _, arrives := range []bool{false, true} {
				m := w.start()
				m.flush()
				time.Sleep(time.Minute)
				fault, value := l.cut, fmt.Sprint(api.Name(), arrives)
				if arrives {
					fault = l.loseResponses
				}
				sprung := l.before(api, fault)
				w.source.add(0, value)
				<-sprung
				time.Sleep(time.Millisecond)
				w.crash(m)
				if want = append(want, value); !w.exactlyOnce && arrives == (api == kmsg.Produce) {
					want = append(want, value) // stored on the target, and not committed on the source
				}
			}
		}
		w.start().flush()
		assert.Equal(t, want, w.target.copies(0))
	})
}

func TestCrashRepeatsAtMostOneRound(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, padded(numbers(0, 160), 100<<10)...)
		w.target.link.net.SlowAll(faultnet.Conditions{Latency: 200 * time.Millisecond})
		m := w.start()
		await(t, "full rounds", func() bool { return m.Status().Records > 60 })
		<-w.source.link.before(kmsg.OffsetCommit, w.source.link.cut)
		time.Sleep(time.Minute)
		w.crash(m)
		w.start().flush()
		got := unpadded(w.target.copies(0))
		assert.Equal(t, numbers(0, 160), firsts(got))
		assert.Greater(t, len(got), 160)
		assert.LessOrEqual(t, len(got), 160+41)
	})
}

func TestRetentionOvertakesMirror(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		in := w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "deleted before the first start")
		require.NoError(t, fixture.Partition(t, w.source.Log, "in", 0).DeleteRecords(t.Context(), 1))
		w.target.link.refuse(true)
		m := w.start()
		time.Sleep(time.Minute)
		w.source.write(leat.Record{Topic: "in", Timestamp: time.Now().Add(-8 * 24 * time.Hour)})
		time.Sleep(time.Minute)
		_, err := in.ApplyRetention(t.Context())
		require.NoError(t, err)
		w.source.add(0, "2")
		time.Sleep(time.Minute)
		assert.EqualValues(t, 1, m.partition(0).Lost, "the loss shows during the outage")
		assert.Contains(t, w.logs.String(), "the source is deleting records that are not copied")
		w.target.link.refuse(false)
		m.flush()
		assert.EqualValues(t, 1, m.partition(0).Lost)

		w.source.link.cut() // the mirror stays active, and its next Fetch is out of range
		w.source.add(0, "3", "4", "5")
		require.NoError(t, fixture.Partition(t, w.source.Log, "in", 0).DeleteRecords(t.Context(), 5))
		w.source.link.restore()
		m.flush()
		assert.Equal(t, []string{"2", "5"}, w.target.copies(0))
		assert.Contains(t, w.logs.String(), `before they were copied" mirror=m topic=in partition=0 from=3 to=5`)
		m.stop()
		m = w.start()
		m.flush()
		assert.EqualValues(t, 3, m.partition(0).Lost, "the count survives a restart")
	})
}

func TestRejectedRecordPausesItsPartition(t *testing.T) {
	for name, c := range map[string]struct {
		target leat.TopicConfig
		spoil  func(*leat.Record)
		cause  error
	}{
		"size":      {leat.TopicConfig{MaxMessageBytes: 2000}, func(r *leat.Record) { r.Key = []byte(padded([]string{""}, 3000)[0]) }, kerr.MessageTooLarge},
		"timestamp": {leat.TopicConfig{MessageTimestampBeforeMax: 24 * time.Hour}, func(r *leat.Record) { r.Timestamp = time.Now().Add(-48 * time.Hour) }, kerr.InvalidTimestamp},
		"key":       {leat.TopicConfig{CleanupPolicy: leat.Compact}, func(r *leat.Record) { r.Key = nil }, kerr.InvalidRecord},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				cfg := c.target
				cfg.Partitions = 2
				w.source.create("in", leat.TopicConfig{Partitions: 2})
				w.target.create("out", cfg)
				var records []leat.Record
				for i, v := range numbers(0, 600) {
					records = append(records, leat.Record{Topic: "in", Partition: int32(i / 300), Key: []byte(v), Value: []byte(v)})
				}
				c.spoil(&records[77])
				w.source.write(records...)
				m := w.start()
				err := m.tryFlush(5 * time.Minute)
				require.ErrorIs(t, err, c.cause)
				rejected, ok := errors.AsType[*mirror.RecordError](err)
				require.True(t, ok)
				assert.Equal(t, mirror.RecordError{Topic: "in", Offset: 77, Err: rejected.Err}, *rejected)

				w.source.write(leat.Record{Topic: "in", Partition: 1, Key: []byte("600"), Value: []byte("600")})
				time.Sleep(10 * time.Minute)
				assert.Equal(t, numbers(0, 77), w.target.copies(0), "retries repeat nothing")
				assert.Equal(t, numbers(300, 601), w.target.copies(1))
				assert.EqualValues(t, 223, m.partition(0).Lag)
				assert.NoError(t, m.partition(1).Err)
				assert.Contains(t, w.committed().Error, "in/0@77")
				assert.Equal(t, 1, strings.Count(w.logs.String(), "level=ERROR"))

				if name == "size" { // an operator raises the limit
					w.target.alter("out", func(c *leat.TopicConfig) { c.MaxMessageBytes = 4000 })
					time.Sleep(time.Minute)
				} else { // a programmer repairs the record
					m.stop()
					m = w.start(func(c *mirror.Config) {
						c.Map = func(r *leat.Record) (bool, error) {
							r.Key, r.Timestamp = r.Value, time.Now()
							return true, nil
						}
					})
				}
				m.flush()
				assert.Equal(t, numbers(0, 300), w.target.copies(0))
				assert.NoError(t, m.Status().Err())
			})
		})
	}
}

func TestRejectedRecordInSharedBatchPausesNoOtherPartition(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 3})
		w.target.create("out", leat.TopicConfig{MessageTimestampBeforeMax: time.Hour})
		w.source.add(0, "a")
		w.source.write(leat.Record{Topic: "in", Partition: 1, Timestamp: time.Now().Add(-2 * time.Hour)})
		w.source.add(2, "b")
		m := w.start()
		time.Sleep(time.Minute)
		assert.ElementsMatch(t, []string{"a", "b"}, w.target.copies(0))
		assert.Equal(t, 1, strings.Count(w.logs.String(), "level=ERROR"))
		assert.ErrorIs(t, m.partition(1).Err, kerr.InvalidTimestamp)
	})
}

func TestCompactionOvertakesMirror(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: 10 * time.Minute, SegmentAge: time.Second})
		put := func(key string, value []byte) {
			w.source.write(leat.Record{Topic: "in", Key: []byte(key), Value: value})
		}
		compact := func() {
			time.Sleep(2 * time.Second)
			w.source.compact()
		}
		put("a", []byte("1"))
		m := w.start()
		time.Sleep(time.Hour)
		m.stop()
		put("b", []byte("1"))
		put("b", []byte("2"))
		compact()
		m = w.start()
		m.flush()
		assert.Equal(t, []string{"1", "2"}, w.target.copies(0))
		assert.False(t, m.partition(0).DeletionsMissing, "a short outage after an idle hour")

		m.stop()
		put("a", nil)
		put("c", []byte("3"))
		compact()
		time.Sleep(11 * time.Minute)
		compact()
		m = w.start()
		m.flushMissing(true)
		assert.Equal(t, []string{"1", "2", "3"}, w.target.copies(0), "the tombstone is gone")
		assert.True(t, w.committed().DeletionsMissing)
		assert.Contains(t, w.logs.String(), "deletions may be missing")
	})
}

// fill writes to a topic until the disk is full, and returns the number of records.
func (s *site) fill(topic string) (n int) {
	s.disk.SetCapacity(16 << 20)
	s.restart()
	p, err := s.NewProducer()
	require.NoError(s.t, err)
	defer p.Close()
	for ; ; n++ {
		time.Sleep(time.Second)
		if _, err := p.ProduceSync(s.t.Context(), leat.Record{Topic: topic, Value: []byte(padded([]string{fmt.Sprint(n)}, 256<<10)[0])}); err != nil {
			require.ErrorIs(s.t, err, leat.ErrDiskFull)
			return n
		}
	}
}

func TestFullDisksDrain(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Retention: leat.Forever})
		w.target.create("filler", leat.TopicConfig{})
		stored := w.source.fill("in")
		w.target.fill("filler")
		m := w.start(func(c *mirror.Config) { c.DeleteAfter = time.Second })
		time.Sleep(5 * time.Minute)
		require.ErrorContains(t, m.Status().Err(), "target")
		assert.EqualValues(t, stored, m.Status().Lag())

		w.target.disk.SetCapacity(1 << 30)
		m.flush()
		assert.Equal(t, numbers(0, stored), unpadded(w.target.copies(0)))
		await(t, "free space", func() bool { return !w.source.Metrics().Storage.DiskFull })
	})
}

// The ACLs of docs/reference/mirror.md suffice, and each is needed.
func TestRequiredACLs(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		needed := []string{"source read in", "source describe-configs in", "source read " + group,
			"target create out", "target write out", "target describe-configs out"}
		if w.exactlyOnce {
			needed = append(needed, "target read out", "target read "+targetGroup, "target write "+group)
		}
		var denied atomic.Value
		denied.Store("")
		for side, s := range map[string]*site{"source": w.source, "target": w.target} {
			s.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
				Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (allowed []bool) {
					for _, a := range actions {
						acl := fmt.Sprint(side, " ", a.Operation, " ", a.Name)
						allowed = append(allowed, a.Operation == "describe" || slices.Contains(needed, acl) && denied.Load() != acl)
					}
					return allowed
				}}))
		}
		w.source.create("in", leat.TopicConfig{})
		order := append([]string{needed[3]}, slices.Delete(slices.Clone(needed), 3, 4)...) // Create is needed only once
		for i, acl := range order {
			denied.Store(acl)
			w.source.add(0, fmt.Sprint(i))
			m := w.start()
			err := m.tryFlush(5 * time.Minute)
			require.ErrorContains(t, err, "AUTHORIZATION_FAILED", acl)
			require.NotErrorIs(t, err, context.DeadlineExceeded, acl)
			assert.ErrorContains(t, err, strings.Fields(acl)[0], acl)
			synctest.Wait() // a denial in flight would fail the next Flush
			denied.Store("")
			m.flush()
			m.stop()
		}
		assert.Equal(t, numbers(0, len(order)), w.target.copies(0))
	})
}

func TestLongRoundTripsMakeProgress(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		user := leat.KafkaUser{Name: "u", Password: "a long password"}
		var ends []mirror.Endpoint
		for _, s := range []*site{w.source, w.target} {
			s.restart(leat.WithKafkaAccess(leat.KafkaAccess{Users: []leat.KafkaUser{user}, SuperUsers: []string{user.Name}}))
			s.link.net.SlowAll(faultnet.Conditions{Latency: time.Second})
			ends = append(ends, s.link.endpoint(kgo.SASL(scram.Auth{User: user.Name, Pass: user.Password}.AsSha256Mechanism())))
		}
		m := run(t, ends[0], ends[1], w.config())
		for i := range 2 { // the second time, idle connections are closed
			w.source.add(0, fmt.Sprint(i))
			require.NoError(t, m.tryFlush(10*time.Minute))
			time.Sleep(5 * time.Minute)
		}
		assert.Equal(t, numbers(0, 2), w.target.copies(0))
	})
}

func TestFailedFetchResumesAllPartitionsTogether(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		const partitions = 24
		w.source.create("in", leat.TopicConfig{Partitions: partitions})
		m := w.start()
		m.flush()
		w.source.link.net.SlowAll(faultnet.Conditions{Latency: 100 * time.Millisecond})
		time.Sleep(3 * time.Second)
		w.source.link.net.Reset(w.source.link.host(), "site")
		for n := range int32(partitions) {
			w.source.add(n, "0")
		}
		require.NoError(t, m.tryFlush(15*time.Second))
		assert.Len(t, w.target.read("out"), partitions)
	})
}

func TestDeletionsCountFromTheFirstStartAfterAReset(t *testing.T) {
	inBothModes(t, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: time.Minute})
		w.source.put("a", "1")
		m := w.start()
		m.flush()
		m.stop()
		w.reset(1)
		w.target.link.refuse(true)
		m = w.start()
		time.Sleep(time.Minute)
		m.stop()
		w.source.write(leat.Record{Topic: "in", Key: []byte("a")})
		w.source.put("b", "2")
		for range 2 {
			w.source.compact()
			time.Sleep(2 * time.Minute)
		}
		w.target.link.refuse(false)
		m = w.start()
		m.flushMissing(true)
		assert.Equal(t, []string{"1", "2"}, w.target.copies(0), "the tombstone is gone")
	})
}

func TestSourceOutageIsNotLoggedForEachPartition(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{Partitions: 50})
		m := w.start()
		m.flush()
		w.source.link.cut()
		time.Sleep(15 * time.Second)
		w.source.link.restore()
		time.Sleep(time.Minute)
		assert.NoError(t, m.Status().Err())
		assert.Less(t, strings.Count(w.logs.String(), "\n"), 15)
	})
}

// moveToBucket creates a tiered topic. fail waits until the topic has records in the bucket, and makes the bucket unavailable.
func moveToBucket(s *site, topic string) (bucket *faultbucket.Bucket, fail func()) {
	bucket = faultbucket.New()
	s.cfg.Remote = &leat.RemoteConfig{Bucket: bucket, Name: "site"}
	s.restart()
	s.create(topic, leat.TopicConfig{Partitions: 2, RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second, Retention: leat.Forever})
	return bucket, func() {
		await(s.t, "tiering", func() bool { return s.Metrics().Remote.TieredBytes > 0 })
		s.restart() // empties the caches
		bucket.SetFault(func(context.Context, faultbucket.Request) error { return errors.New("the bucket is down") })
	}
}

func TestUnavailableBucketStopsOnlyItsPartition(t *testing.T) {
	for _, side := range []string{"source", "target"} {
		t.Run(side, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) {
				var bucket *faultbucket.Bucket
				var fail func()
				if side == "source" {
					bucket, fail = moveToBucket(w.source, "in")
					w.source.add(0, "a")
				} else {
					bucket, fail = moveToBucket(w.target, "out")
					w.source.create("in", leat.TopicConfig{Partitions: 2})
					w.source.add(0, "a")
					m := w.start()
					m.flush()
					m.stop()
				}
				fail()
				w.source.add(0, "b")
				w.source.add(1, "c")
				m := w.start()
				time.Sleep(3 * time.Minute)
				assert.Error(t, m.partition(0).Err)
				assert.Positive(t, m.partition(0).Lag)
				assert.NoError(t, m.partition(1).Err)
				assert.Zero(t, m.partition(1).Lag)

				bucket.SetFault(nil)
				m.flush()
				assert.Equal(t, []string{"a", "b"}, w.target.copies(0))
				assert.Equal(t, []string{"c"}, w.target.copies(1))
			})
		})
	}
}

func TestFailedStatusCommitIsLogged(t *testing.T) {
	inWorld(t, false, func(t *testing.T, w *world) {
		w.source.create("in", leat.TopicConfig{})
		w.source.add(0, "a")
		m := w.start()
		m.flush()
		time.Sleep(time.Minute)
		w.target.link.refuse(true)
		w.target.restart()
		w.source.add(0, "b")
		<-w.source.link.before(kmsg.OffsetCommit, func() { assert.NoError(t, w.source.DeleteTopic(t.Context(), "in")) })
		time.Sleep(time.Minute)
		assert.Regexp(t, `level=WARN msg="mirror: cannot commit the status.* topic=in partition=0`, w.logs.String())
	})
}

func TestDeniedCheckpointStopsOnlyItsTopic(t *testing.T) {
	inWorld(t, true, func(t *testing.T, w *world) {
		w.target.restart(leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Users: []leat.KafkaUser{},
			Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (allowed []bool) {
				for _, a := range actions {
					allowed = append(allowed, a.Name != "other" || a.Operation != "read")
				}
				return allowed
			}}))
		for _, name := range []string{"in", "other"} {
			w.source.create(name, leat.TopicConfig{})
			w.source.write(leat.Record{Topic: name, Value: []byte("0")})
		}
		m := w.start(func(c *mirror.Config) { c.Topics["other"] = "" })
		time.Sleep(20 * time.Second)
		assert.Equal(t, []string{"0"}, w.target.copies(0))
		assert.NoError(t, m.partition(0).Err)
		assert.ErrorContains(t, m.partition(1).Err, "this user lacks a permission on the topic (TOPIC_AUTHORIZATION_FAILED)")
	})
}

func TestRaisedDeleteRetentionHidesNoMissingDeletion(t *testing.T) {
	for _, isLate := range []bool{false, true} {
		t.Run(fmt.Sprint("late=", isLate), func(t *testing.T) {
			inWorld(t, false, func(t *testing.T, w *world) {
				w.source.create("in", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: time.Minute, SegmentAge: time.Second})
				raise := func() { w.source.alter("in", func(c *leat.TopicConfig) { c.DeleteRetention = day }) }
				w.source.put("a", "1")
				m := w.start()
				m.flush()
				if !isLate {
					raise()
					time.Sleep(2 * time.Minute)
				}
				m.stop()
				w.source.put("a", "2")
				w.source.write(leat.Record{Topic: "in", Key: []byte("a")})
				w.source.put("b", "1")
				for range 2 {
					time.Sleep(90 * time.Second)
					w.source.compact()
				}
				raise()
				m = w.start()
				m.flushMissing(isLate)
			})
		})
	}
}
