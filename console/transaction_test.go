package console_test

import (
	"encoding/json"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// beginTransaction writes one record to partition 0 in a Kafka transaction, and returns the function that ends it.
func beginTransaction(t *testing.T, log *leat.Log, topic string) (end func(kgo.TransactionEndTry)) {
	t.Helper()
	c := kafkatest.Client(t, leattest.ServeKafka(t, log), kafkatest.AwaitPartitions(), kgo.TransactionalID("tx"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, c.BeginTransaction())
	require.NoError(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte("open")}).FirstErr())
	return func(how kgo.TransactionEndTry) {
		require.NoError(t, c.EndTransaction(t.Context(), how))
		require.Eventually(t, func() bool { // the marker is written after the response
			stable, err := kadm.NewClient(c).ListCommittedOffsets(t.Context(), topic)
			written, err2 := kadm.NewClient(c).ListEndOffsets(t.Context(), topic)
			return err == nil && err2 == nil && stable[topic][0].Offset == written[topic][0].Offset
		}, time.Minute, time.Millisecond)
	}
}

func TestRecordsWaitBehindTransaction(t *testing.T) {
	const waits, denies = `waits? behind an open transaction`, `No record matches|Search complete|does not exist|No records found|is empty`
	log := leattest.New(t)
	makeTopic(t, log, "t", 2)
	store(t, log, "t", 1, "readable")
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	live, err := v.client.Get(v.base + "find?topic=t&follow=1")
	require.NoError(t, err)
	defer live.Body.Close()
	end := beginTransaction(t, log, "t")
	store(t, log, "t", 0, "needle")
	store(t, log, "t", 1, "wakes the live view")
	for events, e := json.NewDecoder(live.Body), (struct{ Unread string }{}); e.Unread == ""; {
		require.NoError(t, events.Decode(&e))
		require.Regexp(t, "^$|"+waits, e.Unread)
	}

	v = visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	for _, page := range []string{
		"records?topic=t", "records?topic=t&partition=0", "records?topic=t&from=oldest", "records?topic=t&partition=0&from=offset&offset=1", "records?topic=t&from=time&time=2001-01-01",
		"find?topic=t&text=needle", "find?topic=t&text=readable", "find?topic=t&text=needle&from=oldest", "find?topic=t&text=needle&from=offset&offset=1",
		"record?topic=t&partition=0&offset=0", "record?topic=t&partition=0&offset=1", "record?topic=t&partition=0&offset=1&part=1", "download?topic=t&partition=0&offset=1",
	} {
		_, body, _ := v.open(page)
		require.Regexp(t, waits, body, page)
		require.NotRegexp(t, denies, body, page)
	}
	for _, page := range []string{"records?topic=t&partition=1", "find?topic=t&text=needle&partition=1", "find?topic=t&text=needle&from=offset&offset=2", "record?topic=t&partition=0&offset=2"} {
		_, body, _ := v.open(page)
		require.NotRegexp(t, waits, body, page)
	}

	end(kgo.TryAbort)
	_, last := v.find("topic=t&text=needle")
	require.Equal(t, "Search complete.", last.End)
	status, _, _ := v.open("record?topic=t&partition=0&offset=0")
	require.Equal(t, http.StatusNotFound, status)
}
