package dialed

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/leattest"
)

// permissions decides about actions such as "read topic in". The zero value allows all.
type permissions struct {
	allows atomic.Pointer[func(action string) bool]
}

func (p *permissions) set(allows func(action string) bool) { p.allows.Store(&allows) }

// only allows the actions, and the descriptions that they imply.
func (p *permissions) only(actions ...string) {
	p.set(func(action string) bool {
		return slices.ContainsFunc(list("describe", "read", "write", "delete", "alter"), func(op string) bool {
			return slices.Contains(actions, strings.Replace(action, "describe ", op+" ", 1))
		})
	})
}

func (p *permissions) option() leat.KafkaOption {
	return leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Mechanisms: list("PLAIN"),
		Login: func(_ context.Context, l leat.KafkaLogin) (leat.KafkaIdentity, error) {
			return leat.KafkaIdentity{User: l.User}, nil
		},
		Allow: func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (results []bool) {
			allows := p.allows.Load()
			for _, a := range actions {
				results = append(results, allows == nil || (*allows)(a.Operation+" "+a.Type+" "+a.Name))
			}
			return results
		}})
}

func TestEveryOperationNeedsItsPermissions(t *testing.T) {
	var p permissions
	run(t, func(t *testing.T, s *site) {
		c, tried := prepare(s.log, s.connect("a")), make(map[uint8]bool)
		for _, x := range samples(t) {
			for _, missing := range x.needs {
				p.set(func(action string) bool {
					if x.code == protocol.Kind(protocol.ProducerIDs).Code() { // any topic suffices
						return !strings.Contains(action, "write")
					}
					return action != missing && action != "create cluster kafka-cluster"
				})
				assert.ErrorIs(t, x.call(c), leat.ErrDenied, "operation %d without %s: %+v", x.code, missing, x.request)
			}
			p.only(x.needs...)
			var want error
			switch x.request.(type) {
			case *protocol.MemberWatch, *protocol.At[protocol.StreamWatch]:
				want = context.Canceled
			case *protocol.PendingBatch: // it reaches only the session's own appends
				want = protocol.ErrMalformed
			}
			assert.ErrorIs(t, x.call(c), want, "operation %d: %+v", x.code, x.request)
			require.NoError(t, c.send(kindCancel, c.last, nil))
			tried[x.code] = true
		}
		for code := range protocol.Endless {
			if !tried[uint8(code)] {
				assert.ErrorIs(t, errorOf(c.exchange([]byte{uint8(code)})), errors.ErrUnsupported, "operation %d has no sample", code)
			}
		}
	}, p.option())
}

func TestListingsHideTopicsAndGroups(t *testing.T) {
	var p permissions
	run(t, func(t *testing.T, s *site) {
		c := prepare(s.log, s.connect("a"))
		fixture.CreateTopic(t, s.log, "secret", leat.TopicConfig{})
		must(c, protocol.AlterQueue, protocol.GroupConfig{Group: "secret-queue"})
		fixture.Produce(t, s.log, "secret", 0, "job")
		w, err := s.log.NewWorker(t.Context(), "visible", list("secret"))
		require.NoError(t, err)
		require.NoError(t, fixture.OnlyError(w.Take(t.Context(), 1)))
		require.NoError(t, w.Close())
		assert.NotContains(t, string(c.exchange(request(protocol.QueueSettings, "visible"))), "secret")
		must(c, protocol.OperateQueue, queueapi.Request{Op: queueapi.SetSchedule, Schedule: queueapi.Schedule{Name: "s", Every: time.Hour, Topic: "secret"}})
		for _, group := range list("g", "secret-group") {
			must(c, protocol.CommitOffsets, coordinator.CommitRequest{Group: group, Offsets: list(coordinator.OffsetCommit{Topic: "secret"})})
		}
		for _, visible := range list(true, false) {
			p.set(func(action string) bool {
				return !strings.Contains(action, "cluster") && (visible || !strings.Contains(action, "secret"))
			})
			c := s.connect("b").greet(false)
			for _, q := range list(request(protocol.Events, none{}), request(protocol.ListGroups, none{}), request(protocol.ListQueues, none{}),
				request(protocol.FetchOffsets, coordinator.FetchRequest{Group: "g"}), request(protocol.QueryQueue, queueapi.Request{Op: queueapi.ListSchedules})) {
				reply := c.exchange(q)
				assert.NoError(t, errorOf(reply))
				assert.Equal(t, visible, strings.Contains(string(reply), "secret"), "operation %d", q[0])
			}
		}
		l := s.dial("b")
		for _, name := range list("secret", "secret-that-does-not-exist") {
			require.ErrorIs(t, fixture.OnlyError(l.Topic(t.Context(), name)), leat.ErrDenied)
		}
	}, p.option())
}

func TestRevocationEndsAWaitingFetch(t *testing.T) {
	var p permissions
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		fixture.Produce(t, s.log, "in", 0, "before")
		c := fixture.NewConsumer(t, s.dial("a"), leat.Assign("in"))
		require.Equal(t, list("0:0=before"), poll(t, c))
		time.Sleep(time.Second)
		p.only("describe topic in")
		fixture.Produce(t, s.log, "in", 0, "after")
		records, err := c.Poll(fixture.Context(t), 1)
		require.ErrorIs(t, err, leat.ErrDenied)
		require.Empty(t, records)
		p.only("read topic in")
		await(t, "the record", func() bool {
			records, err = c.Poll(fixture.Context(t), 1)
			return err == nil
		})
		require.Equal(t, list("0:1=after"), fixture.Values(records))
	}, p.option())
}

func poll(t *testing.T, c *leat.Consumer) []string {
	t.Helper()
	records, err := c.Poll(fixture.Context(t), 1)
	require.NoError(t, err)
	return fixture.Values(records)
}

func TestSessionsAndLocksBelongToTheirUser(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		alice := prepare(s.log, s.connect("a").login("alice"))
		for _, resume := range list(true, false) {
			bob := s.connect("a").login("bob")
			bob.session, bob.topics = alice.session, alice.topics
			require.NotEqual(t, alice.session, bob.greet(resume).session)
			require.ErrorIs(t, fixture.OnlyError(call(bob, protocol.Validate, viewCall)), protocol.ErrMalformed)
			require.ErrorIs(t, fixture.OnlyError(call(bob, protocol.Exchange, work(0, ack(0, queue.Accept)))), queue.ErrNotAcquired)
			require.ErrorIs(t, fixture.OnlyError(call(bob, protocol.Commit, protocol.CommitRequest{Acks: accept(0)})), queue.ErrNotAcquired)
		}
		alice.Conn = s.connect("a").login("alice").Conn
		must(alice.greet(true), protocol.Validate, viewCall)
		must(alice, protocol.Commit, protocol.CommitRequest{Acks: accept(0)})
	}, new(permissions).option())
}

func TestQuotasSlowOnlyTheirClient(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		broker, dialer := leattest.ServeKafkaInMemory(t, s.log)
		admin := fixture.NewKafkaClient(t, broker, kgo.Dialer(dialer))
		results, err := kadm.NewClient(admin).AlterClientQuotas(t.Context(), list(kadm.AlterClientQuotaEntry{Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("slow")}},
			Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 10_000}, {Key: "consumer_byte_rate", Value: 10_000}}}))
		require.NoError(t, err)
		require.NoError(t, results[0].Err)
		admin.Close()
		for _, id := range list("slow", "fast") {
			cfg := s.config("a")
			cfg.ClientID = id
			l, value := dial(t, cfg), make([]byte, 50_000)
			rows := openTable(t, l)
			fixture.CreateTopic(t, l, id, leat.TopicConfig{})
			for i, transfer := range list(
				func() { fixture.Produce(t, l, id, 0, string(value)) },
				func() {
					require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(rows, []byte("k"), value) }))
				},
				func() { count(t, rows, "k") },
				func() { fixture.CommittedValues(t, l, "rows") },
			) {
				began := time.Now()
				for range 8 {
					transfer()
				}
				assert.Equal(t, id == "slow", time.Since(began) > 20*time.Second, "transfer %d of %s took %v", i, id, time.Since(began))
			}
			require.Zero(t, l.Metrics().Dial.Reconnects)
		}
	})
}
