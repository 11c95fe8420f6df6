package console_test

import (
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// fieldsOf converts a query to the fields of send.
func fieldsOf(t *testing.T, query string) (fields []string) {
	values, err := url.ParseQuery(query)
	require.NoError(t, err)
	for name := range values {
		fields = append(fields, name, values.Get(name))
	}
	return fields
}

// storeAged produces n records with an age to partition 0.
func storeAged(t *testing.T, log *leat.Log, topic string, n int, age time.Duration) {
	t.Helper()
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for i := range n {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Key: []byte{'a' + byte(i)}, Value: []byte("v"), Timestamp: time.Now().Add(-age)})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

const day = 24 * time.Hour

// weekByDefault gives a Log a default retention, to which a topic's config can be reset.
var weekByDefault = leattest.WithConfig(func(c *leat.Config) { c.TopicDefaults.Retention = 7 * day })

var rates = regexp.MustCompile(`unknown rate|[\d.]+ new per second`)

// requireQuestion requires that a form changes its page only after a question that matches want.
func requireQuestion(t *testing.T, v *visitor, page, form, want string) {
	t.Helper()
	shown := func() string {
		time.Sleep(time.Minute) // no cache hides a change
		_, body, _ := v.open(page)
		return rates.ReplaceAllString(words(regexp.MustCompile(`(?s)<section id="lines".*?</section>|<span class="since">.*?</span>`).ReplaceAllString(body, "")), "")
	}
	shown()
	before := shown()
	status, question := v.submit(page, fieldsOf(t, form)...)
	require.Equal(t, http.StatusOK, status, "%s: %s", form, words(question))
	require.Regexp(t, want, words(question), form)
	require.Equal(t, before, shown(), "%s changed something before it asked", form)
	status, body := v.agree(page, question)
	require.Equal(t, http.StatusOK, status, "%s: %s", form, words(body))
	require.NotEqual(t, before, shown(), "%s changed nothing", form)
}

func TestTopicConfigShowsWhatItDeletes(t *testing.T) {
	forever, compact := leat.TopicConfig{Retention: leat.Forever}, leat.TopicConfig{CleanupPolicy: leat.Compact}
	table := leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true}
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, weekByDefault)
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		for _, c := range []struct {
			config       leat.TopicConfig
			change, want string
		}{
			{forever, "retention.ms", `no limit \(-1\) New value 7 days \(604800000\) Records older than 7 days .* delete 5 records`},
			{compact, "cleanup.policy", `compact New value delete Records older than 7 days .* delete 5 records`},
			{compact, "cleanup.policy=compact,delete", `Records older than 7 days .* delete 5 records`},
			{forever, "retention.ms=30", `New value 30 milliseconds .* delete 9 records`},
			{forever, "retention.ms=0", `delete 9 records`},
			{forever, "retention.ms=30d", `New value 30 days \(2592000000\) .* delete 2 records`},
			{forever, "retention.ms=365d", `applies to 0 records`},
			{forever, "retention.bytes=100", `partition above 100 B will be deleted.* excess is [1-9]\d+ B`},
			{forever, "cleanup.policy=compact", `only the latest record of each key.* 9 records`},
			{forever, "cleanup.policy=compact, delete", `only the latest record of each key`},
			{compact, "delete.retention.ms=1h", `deletes overwritten values and tombstones`},
			{compact, "max.compaction.lag.ms=1d12h", `1 day 12 hours .* deletes overwritten values and tombstones`},
			{table, "leat.row.ttl.ms=30d", `older than 30 days will be deleted.* 2 records`},
			{table, "leat.row.ttl.ms=-1", `leat-expires-at header has passed will be deleted`},
			{table, "leat.table", `New value false The table's rows will be deleted`},
			{table, "leat.key.shape=int64", `No key is converted`},
			{compact, "retention.ms=30", `deletes no records`},
			{forever, "max.message.bytes=2048", `New value 2 KiB \(2048\) This change deletes no records`},
		} {
			_, err := log.CreateTopic(t.Context(), "t", c.config)
			require.NoError(t, err)
			storeAged(t, log, "t", 2, 40*day)
			storeAged(t, log, "t", 3, 10*day)
			storeAged(t, log, "t", 4, time.Hour)
			form := "action=inherit&setting=" + c.change
			if name, value, ok := strings.Cut(c.change, "="); ok {
				form = "action=set&setting=" + name + "&value=" + value
			}
			requireQuestion(t, v, "topic?name=t", form+"&name=t", c.want)
			require.NoError(t, log.DeleteTopic(t.Context(), "t"))
		}
	})
}

func TestTieredConfigShowsWhatItDeletes(t *testing.T) {
	withTieredTopic(t, func(t *testing.T, v *visitor, _ *leattest.Bucket, _ *leat.Log) {
		for _, c := range [][2]string{
			{"action=set&setting=local.retention.ms&value=2s", "deleted from the brokers' disks"},
			{"action=set&setting=retention.bytes&value=1000000", "excess is unknown"},
			{"action=set&setting=remote.log.delete.on.disable&value=true", "deletes no records"},
			{"action=inherit&setting=remote.storage.enable", "tiered storage will be deleted.* delete 100 records"},
		} {
			requireQuestion(t, v, "topic?name=old", c[0]+"&name=old", c[1])
		}
	})
}

func TestActionsNameTheirConsequence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		makeTopic(t, log, "t", 1)
		failJobs(t, log, "q", "mails", "full")
		require.NoError(t, log.SetSchedule(t.Context(), leat.Schedule{Name: "s", Topic: "t", Every: 1000 * day}))
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		v.send("users", fieldsOf(t, setUser.form)...)
		const queue, set, acl = "queue?name=q", "name=q&action=set&property=", "user=ada&operation=read&kind=topic&name=t"
		allow, deny := url.QueryEscape(`["ada","read","topic:t","*",false]`), url.QueryEscape(`["ada","read","topic:t","*",true]`)
		for _, c := range [][3]string{
			{queue, set + "leat.share.keep&value=FALSE", "will delete records whose jobs have not run yet. The queue has 1 unfinished job"},
			{queue, set + "errors.deadletterqueue.copy.record.enable&value=false", "will lack their job's key"},
			{queue, set + "share.auto.offset.reset&value=latest", "will skip the records"},
			{queue, set + "leat.share.backoff.max.ms&value=30d", `New value 30 days \(2592000000\) This change deletes no jobs`},
			{queue, set + "errors.deadletterqueue.topic.name&value=dlq.other", "no longer list or redrive 1 dead letter"},
			{queue, set + "errors.deadletterqueue.topic.name&value=", "New value empty Jobs that fail their last attempt will be dropped"},
			{queue, set + "share.delivery.count.limit&value=1", "is dropped"},
			{"jobs?name=q", "name=q&action=cancel-selected&selected=ready&confirm=q", `Cancel all ready jobs of queue q\? .* cannot be undone`},
			{"schedules", "action=delete&name=s", `Delete schedule s\? It will produce no more records`},
			{"rights", acl, "ada may read topic:t” grants that access"},
			{"rights", acl + "&deny=1&rule=" + allow, "Deleting “ada may read .* Adding “ada may not read topic:t” rejects"},
			{"rights", "action=delete&rule=" + deny, "ada may not read topic:t” widens access"},
			{"rights", acl, "grants that access"},
			{"rights", "action=delete&rule=" + allow, "rejects the clients that depend on it"},
			{"quotas", "user=ada&producer_byte_rate=1MiB&consumer_byte_rate=1MiB", "Produce / s: 1MiB"},
			{"quotas", "user=ada&producer_byte_rate=1MiB&had=consumer_byte_rate", "Consume / s: removed"},
			{"quotas", "action=delete&user=ada", "no longer throttle"},
			{"users", "action=delete&name=ada", "If ada is the only superuser"},
			{"topic?name=t", "name=t&action=partitions&partitions=2", "Partitions cannot be removed"},
			{"topic?name=t", "name=t&action=delete&confirm=t", "cannot be undone"},
		} {
			requireQuestion(t, v, c[0], c[1], c[2])
		}
	})
}

func TestFormsAcceptDays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		failJobs(t, log, "q", "t")
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		for _, c := range [][3]string{
			{"schedules", "action=set&name=s&topic=t&every=7d", "every 7 days"},
			{"jobs?name=q", "action=reschedule&name=q&job=t:0:0&time=30d", "2000-01-31T"},
			{"topic?name=t", "action=set&name=t&setting=retention.ms&value=30d", "retention.ms 30 days (2592000000)"},
			{"topic?name=t", "action=set&name=t&setting=retention.ms&value=9999999d", "was rejected"},
			{"topic?name=t", "action=set&name=t&setting=retention.ms&value=-1ms", "was rejected"},
			{"topic?name=t", "action=set&name=t&setting=retention.ms&value=1us", "was rejected"},
			{"topic?name=t", "action=set&name=t&setting=retention.bytes&value=30d", "was rejected"},
		} {
			_, body := v.send(c[0], fieldsOf(t, c[1])...)
			require.Contains(t, words(body), c[2], c[1])
		}
	})
}
