package queue

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/internal/wire/queueapi"
	"github.com/leatlog/leat/leattest"
)

// tenant returns an anonymous client of a new listener.
func (x *queueTest) tenant(p *access.Policy, opts ...kgo.Opt) *kgo.Client {
	root := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})
	addr, dial := leattest.ServeKafkaInMemory(x.T, fixture.Server(x.l), root, func(o *kafka.Options) {
		if p != nil {
			p.Admin, p.AdminKeys, p.SuperUsers = "root", o.Access.AdminKeys, append(p.SuperUsers, "root")
		}
		o.Access = p
	})
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(addr), kgo.Dialer(dial))...)
	require.NoError(x, err)
	x.Cleanup(c.Close)
	return c
}

// addRule stores an ACL for the tenant.
func (x *queueTest) addRule(deny bool, a access.Action) {
	rule := access.Rule{Resource: access.Resource{Type: a.Type, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: a.Name},
		User: access.Anonymous.User, Host: access.AnyHost, Operation: a.Operation, Deny: deny}
	require.NoError(x, errors.Join(access.NewBook(x.engine).AddRules(x.ctx, []access.Rule{rule})...))
}

func (x *queueTest) limitTenant(bytesPerSecond *float64) {
	require.NoError(x, access.NewBook(x.engine).AlterQuotas(x.ctx, access.QuotaEntity{User: access.QuotaName{Default: true}},
		map[access.QuotaKey]*float64{access.ProducerBytes: bytesPerSecond}))
}

func (x *queueTest) setSchedule(c *kgo.Client, s leat.Schedule) {
	_, err := adminclient.Operate(x.ctx, c, &queueapi.Request{Op: queueapi.SetSchedule, Schedule: queueapi.Schedule(s)})
	require.NoError(x, err)
}

func TestOnlyTheLogChangesInternalTopics(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.change = func(c *leat.Config) { c.AutoCreateTopics = true }
		x.restart()
		adm := kadm.NewClient(x.tenant(nil))
		names := []string{engine.SchedulesTopic, engine.OffsetsTopic}
		produce := func(name string) error {
			return x.l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: name, Key: []byte("s")}) })
		}
		for _, name := range names {
			_, err := x.l.CreateTopic(x.ctx, name, leat.TopicConfig{})
			require.ErrorContains(x, err, "internal topic")
			require.ErrorContains(x, produce(name), "internal topic")
		}
		_, err := adm.CreateTopic(x.ctx, 1, 1, nil, engine.SchedulesTopic)
		require.ErrorIs(x, err, kerr.InvalidTopicException)

		x.worker("q", "t")
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Every: time.Hour, Topic: "t"}))
		for _, name := range names {
			_, work := x.l.NewWorker(x.ctx, "other", []string{name})
			for i, err := range []error{work, produce(name), x.partition(name).DeleteRecords(x.ctx, 1), x.l.DeleteTopic(x.ctx, name)} {
				require.ErrorContains(x, err, "internal topic", "%s, call %d", name, i)
			}
			altered, err := adm.AlterTopicConfigs(x.ctx, []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("100")}}, name)
			require.NoError(x, err)
			require.ErrorIs(x, altered[0].Err, kerr.InvalidTopicException)
			added, err := adm.UpdatePartitions(x.ctx, 2, name)
			require.NoError(x, err)
			require.ErrorIs(x, added.Error(), kerr.InvalidTopicException)
		}
	})
}

// Releases up to 08a06da let users create the topic.
func TestSchedulesSurviveTopicCreatedByUser(t *testing.T) {
	create := func(x *queueTest, cfg topicconfig.Config) {
		cfg.Partitions = 2
		require.NoError(x, x.engine.CreateTopic(x.ctx, engine.NewTopic{Name: engine.SchedulesTopic, ID: engine.TopicID{1}, Number: 2, Settings: cfg.Settings()}, false))
	}
	s := leat.Schedule{Name: "s", Every: 5 * time.Second, Topic: "t", Value: make([]byte, 1000)}
	for name, cfg := range map[string]topicconfig.Config{"plain": {}, "expiring": {Table: true, RowTTL: time.Second}, "small": {Table: true, MaxMessageBytes: 200}} {
		t.Run(name, func(t *testing.T) {
			onBothEngines(t, nil, func(x *queueTest) {
				create(x, cfg)
				require.NoError(x, x.l.SetSchedule(x.ctx, s))
				time.Sleep(11 * time.Second)
				require.GreaterOrEqual(x, len(x.ticks("s", time.Now())), 2)
			})
		})
	}
}

func TestSchedulesLeaveRecordsOfUserAlone(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		s := leat.Schedule{Name: "s", Every: time.Minute, Topic: "t"}
		require.NoError(x, x.l.SetSchedule(x.ctx, s))
		topic, err := x.l.Topic(x.ctx, engine.SchedulesTopic)
		require.NoError(x, err)
		plain := topicconfig.Config{Partitions: 1} // with records that look like schedules
		require.NoError(x, x.engine.AlterTopic(x.ctx, engine.TopicID(topic.Info().ID), func(engine.Settings) (engine.Settings, error) { return plain.Settings(), nil }))
		x.restart()
		require.ErrorContains(x, x.l.SetSchedule(x.ctx, s), "copy them, then delete the topic")
		time.Sleep(2 * time.Minute)
		require.Zero(x, x.end("t"))
		require.NoError(x, errors.Join(x.l.DeleteTopic(x.ctx, engine.SchedulesTopic), x.l.SetSchedule(x.ctx, s)))
	})
}

func TestSchedulesTableHidesRecordsOfDeniedTopic(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		require.NoError(x, x.l.SetSchedule(x.ctx, leat.Schedule{Name: "s", Every: time.Hour, Topic: "t"}))
		fetch := func(p access.Policy) error {
			p.Anonymous = true
			c := x.tenant(&p, kgo.ConsumeTopics(engine.SchedulesTopic))
			defer c.Close()
			return c.PollFetches(x.ctx).Err()
		}
		allBut := func(topic string) access.Policy {
			return access.Policy{Allow: func(_ context.Context, _ access.Identity, _ string, actions []access.Action) (allowed []bool) {
				for _, a := range actions {
					allowed = append(allowed, a.Name != topic)
				}
				return allowed
			}}
		}
		require.NoError(x, fetch(allBut("missing")))
		require.ErrorIs(x, fetch(allBut("t")), kerr.TopicAuthorizationFailed)
		x.addRule(false, access.OnTopic(kmsg.ACLOperationRead, "*"))
		require.NoError(x, fetch(access.Policy{}))
		x.addRule(true, access.OnTopic(kmsg.ACLOperationRead, "t"))
		require.ErrorIs(x, fetch(access.Policy{}), kerr.TopicAuthorizationFailed)
	})
}

func TestTicksNeedTheACLOfTheirOwner(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start, s := time.Now(), leat.Schedule{Name: "s", Every: time.Minute, CatchUp: true, Topic: "t"}
		x.addRule(false, access.OnTopic(kmsg.ACLOperationWrite, "t"))
		x.setSchedule(x.tenant(&access.Policy{Anonymous: true}), s)
		time.Sleep(90 * time.Second)
		x.addRule(true, access.OnTopic(kmsg.ACLOperationWrite, "t"))
		x.restart()
		time.Sleep(2 * time.Minute)
		require.Equal(x, minutes(1), x.ticks("s", start))
		require.Contains(x, fmt.Sprint(fixture.Server(x.l).Alerts()), "User:ANONYMOUS needs write on topic:t")

		x.setSchedule(x.tenant(&access.Policy{Anonymous: true, SuperUsers: []string{access.Anonymous.User}}), s)
		x.settle()
		require.Equal(x, minutes(1, 2, 3), x.ticks("s", start))
		require.Zero(x, fixture.Server(x.l).Metrics().Queues.FailingSchedules)
	})
}

func TestTicksShareTheQuotaOfTheirOwner(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		start, c := time.Now(), x.tenant(nil)
		for i := range 20 {
			x.setSchedule(c, leat.Schedule{Name: fmt.Sprint(i), Every: 10 * time.Second, Topic: "t", Value: make([]byte, 6000)})
		}
		require.NoError(x, fixture.Server(x.l).SetSchedule(x.ctx, leat.Schedule{Name: "own", Every: time.Minute, Topic: "t"}))
		x.limitTenant(new(100.0)) // a tick a minute
		time.Sleep(5*time.Minute + time.Second)
		require.Equal(x, minutes(1, 2, 3, 4, 5), x.ticks("own", start))
		require.InDelta(x, 5, int(x.end("t"))-5, 1)
		require.Contains(x, fmt.Sprint(fixture.Server(x.l).Alerts()), "producer_byte_rate of User:ANONYMOUS")

		x.limitTenant(nil)
		time.Sleep(62 * time.Second)
		require.Zero(x, fixture.Server(x.l).Metrics().Queues.FailingSchedules)
	})
}

func TestRedriveKeepsToTheQuota(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		const jobs, bytes = 4, 300_000
		for range jobs {
			x.produce(leat.Record{Topic: "t", Value: make([]byte, bytes)})
		}
		stop := x.work(func(context.Context, *leat.Job) error { return leat.Reject(errors.New("failed")) })
		time.Sleep(time.Second)
		stop()
		x.limitTenant(new(bytes / 60.0)) // a job a minute
		start, c := time.Now(), x.tenant(nil)
		sent, err := adminclient.DescribeQueues(x.ctx, c, []string{"q"})[0].Redrive(x.ctx, c)
		require.NoError(x, err)
		require.Equal(x, jobs, sent)
		require.EqualValues(x, jobs, x.counts().Ready)
		require.InDelta(x, jobs-1, time.Since(start).Minutes(), 0.6)
	})
}

func TestDeadLettersCreateNoTopicWithoutACL(t *testing.T) {
	inQueueTest(t, nil, func(x *queueTest) {
		x.addRule(false, access.OnGroup(kmsg.ACLOperationAll, "*"))
		x.addRule(false, access.OnTopic(kmsg.ACLOperationWrite, "*"))
		x.addRule(false, access.OnTopic(kmsg.ACLOperationRead, "*"))
		x.worker("q", "t")
		c, change := x.tenant(&access.Policy{Anonymous: true}), map[string]*string{properties.DeadLetterTopic: new("dlq.q")}
		require.ErrorIs(x, adminclient.AlterQueue(x.ctx, c, "q", change), kerr.TopicAuthorizationFailed)
		x.addRule(false, access.OnTopic(kmsg.ACLOperationCreate, "dlq.q"))
		require.NoError(x, adminclient.AlterQueue(x.ctx, c, "q", change))
	})
}
