package seams

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// feature is one use of leat by the application. Each function may be nil.
type feature struct {
	name   string
	topics []topic
	// setUp runs once, after the topics have been created.
	setUp func(a *app)
	// write does one round of writes, and tells the oracle their results, including those in derived topics. It keeps no
	// state outside the oracle, because a restore takes only the oracle back.
	write func(a *app)
	// read is the feature's reader. It runs on its own goroutine until ctx ends, and again after each start.
	read func(ctx context.Context, m *machines, log *leat.Log) error
	// group is the reader's consumer group, if it has one. The application deletes the group after a gap.
	group string
	// remove replaces that deletion, for a reader whose position is not in a group.
	remove func(a *app) error
	// declare returns a further way to read a topic in Go, such as an index. It is called once for each Log.
	declare func(a *app, log *leat.Log) query
}

type query func(ctx context.Context) (reading, error)

type topic struct {
	name   string
	config leat.TopicConfig
	// isDerived is set if a reader writes the topic. Events change only the other topics, the sources.
	isDerived bool
	// copiedTo names a derived topic that gets every write to this topic.
	copiedTo string
	// isCreatedByLeat is set if the application does not create the topic itself.
	isCreatedByLeat bool
	// hasStreams is set for event streams. joinedIn then names a derived table with the joined events of each.
	hasStreams bool
	joinedIn   string
}

func (t topic) isCompacted() bool { return t.config.CleanupPolicy.Compacts() }

var (
	plain     = leat.TopicConfig{Partitions: 2}
	compacted = leat.TopicConfig{CleanupPolicy: leat.Compact}
	table     = leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true}
	expiring  = leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true, RowTTL: halfDay}
)

// halfDay is the lifetime of rows and the delay of jobs. It ends only while days are skipped.
const halfDay = day / 2

var features = []feature{
	{
		name:   "plain topic",
		topics: []topic{{name: "clicks", config: plain}},
		write:  func(a *app) { a.appendRecords("clicks") },
	},
	{
		name:   "typed topic",
		topics: []topic{{name: "orders", config: plain}},
		write:  placeOrder,
	},
	{
		name:   "compacted topic",
		topics: []topic{{name: "settings", config: compacted}},
		write:  func(a *app) { a.changeRows("settings") },
	},
	{
		name:    "table with an index",
		topics:  []topic{{name: "customers", config: table}},
		write:   changeCustomers,
		declare: indexCustomers,
	},
	{
		name:   "row expiry",
		topics: []topic{{name: "sessions", config: expiring}},
		write:  startSessions,
	},
	{
		name:   "Update",
		topics: []topic{{name: "totals", config: table}, {name: "sales", config: plain}},
		write:  sell,
	},
	{
		name:   "Kafka transaction",
		topics: []topic{{name: "transfers", config: plain}, {name: "accounts", config: table}},
		write:  transfer,
	},
	{
		name:   "schedule",
		topics: []topic{{name: "reports"}},
		setUp:  scheduleReports,
	},
	{
		name: "Process with dead letters",
		topics: []topic{
			{name: "payments", config: plain},
			{name: "receipts", config: plain, isDerived: true},
			{name: "dlq.billing", isDerived: true, isCreatedByLeat: true},
		},
		write: func(a *app) { requestWork(a, "payments", "receipts", "dlq.billing") },
		read:  bill,
		group: "billing",
	},
	{
		name: "queue with retries, delays and dead letters",
		topics: []topic{
			{name: "mails", config: plain},
			{name: "sent", isDerived: true},
			{name: "dlq.mailer", isDerived: true, isCreatedByLeat: true},
		},
		write: requestMails,
		read:  sendMails,
	},
	{
		name: "aggregate",
		topics: []topic{
			{name: "visits", config: plain, copiedTo: "visitors.v1"},
			{name: "visitors.v1", config: table, isDerived: true, isCreatedByLeat: true},
		},
		write:  func(a *app) { a.appendRecords("visits") },
		read:   collectVisits,
		remove: func(a *app) error { return a.log().DeleteAggregate(a.ctx, "visitors") },
	},
	copying("group", plain, copyWithGroup),
	copying("group-of-rows", table, copyWithGroup),
	copying("kafka-group", plain, copyWithKafkaGroup),
	copying("kafka-group-of-rows", table, copyWithKafkaGroup),
	copying("queue-of-rows", table, copyWithQueue),
	copying("mirror-of-rows", table, copyWithMirror),
	copying("consumer-of-rows", table, copyWithConsumer),
	copying("changes-of-rows", table, copyWithChanges),
	joining("aggregate-of-streams", topic{name: "joined.v1", isCreatedByLeat: true}, joinWithAggregate),
	joining("process-of-streams", topic{name: "joined-by-process"}, joinWithProcess),
	joining("queue-of-streams", topic{name: "joined-by-queue"}, joinWithQueue),
	streaming(topic{name: "mirror-of-streams", copiedTo: "mirrored-streams"},
		topic{name: "mirrored-streams", hasStreams: true, isCreatedByLeat: true}, copyWithMirror),
}

type order struct{ Item string }

func placeOrder(a *app) {
	log := a.log()
	existing, err := log.Topic(a.ctx, "orders")
	require.NoError(a.t, err)
	declared := leat.TopicConfig{Partitions: existing.NumPartitions()} // an event adds partitions
	orders, err := leat.OpenTopic(a.ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[order](), declared)
	require.NoError(a.t, err)
	key, item := a.newKey(), a.newValue()
	_, err = orders.Produce(a.ctx, key, order{item})
	require.NoError(a.t, err)
	a.oracle.put("orders", key, fmt.Sprintf(`{"Item":%q}`, item))
}

type customer struct{ City, Name string }

var cities = []string{"Lima", "Oslo"}

func openCustomers(a *app, log *leat.Log) *leat.TypedTable[string, customer] {
	customers, err := leat.OpenTable(a.ctx, log, "customers", leat.StringCodec(), leat.JSONCodec[customer](), leat.TopicConfig{})
	require.NoError(a.t, err)
	return customers
}

func changeCustomers(a *app) {
	customers := openCustomers(a, a.log())
	for range 4 {
		key := a.rowKey()
		c := customer{City: cities[a.rng.IntN(len(cities))], Name: a.newValue()}
		require.NoError(a.t, customers.Put(a.ctx, key, c))
		a.oracle.put("customers", key, fmt.Sprintf(`{"City":%q,"Name":%q}`, c.City, c.Name))
	}
	if rows := a.oracle.live("customers"); len(rows) > 1 {
		require.NoError(a.t, customers.Delete(a.ctx, rows[0].key))
		a.oracle.delete("customers", rows[0].key)
	}
}

// indexCustomers returns a query that finds the customers of one city after the other.
func indexCustomers(a *app, log *leat.Log) query {
	byCity := leat.NewIndex(openCustomers(a, log), "city", leat.StringCodec(), func(_ string, c customer) []string { return []string{c.City} })
	return func(ctx context.Context) (reading, error) {
		r := reading{topic: "customers", how: "index", isRows: true}
		for _, city := range cities {
			for row, err := range byCity.Equal(city).Scan(ctx) {
				if err != nil {
					return r, err
				}
				found := fmt.Appendf(nil, `{"City":%q,"Name":%q}`, city, row.Value.Name)
				r.records = append(r.records, record{[]byte(row.Key), found})
			}
		}
		return r, nil
	}
}

// startSessions writes a row with the table's lifetime, and a row that outlives a weekend.
func startSessions(a *app) {
	now := a.clock.Now()
	short := entry{key: a.newKey(), value: a.newValue(), until: now.Add(halfDay)}
	long := entry{key: a.newKey(), value: a.newValue(), until: now.Add(3*day + halfDay)}
	a.send(leat.Record{Topic: "sessions", Key: []byte(short.key), Value: []byte(short.value)})
	a.send(leat.Record{Topic: "sessions", Key: []byte(long.key), Value: []byte(long.value), Headers: []leat.Header{leat.ExpiresAt(long.until)}})
	a.oracle.add("sessions", short)
	a.oracle.add("sessions", long)
}

// sell runs concurrent transactions that conflict on one row. Each counts a sale and produces it. The last one fails,
// although its function ignores the error.
func sell(a *app) {
	const sales = 6
	errs := make([]error, sales+1)
	var sellers sync.WaitGroup
	for i := range errs {
		log := a.log()
		totals, err := leat.OpenTable(a.ctx, log, "totals", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
		require.NoError(a.t, err)
		key, item := a.newKey(), a.newValue()
		isFailing := i == sales
		if !isFailing {
			a.oracle.put("sales", key, item)
		}
		sellers.Go(func() {
			errs[i] = log.Update(a.ctx, func(tx *leat.Tx) error {
				if isFailing {
					_ = totals.ExpectRowTx(tx, "no such row", 0)
				}
				sold, _, _ := totals.GetTx(tx, "sold")
				_ = totals.PutTx(tx, "sold", sold+1)
				_ = tx.Produce(leat.Record{Topic: "sales", Key: []byte(key), Value: []byte(item)})
				return nil
			})
		})
	}
	sellers.Wait()
	require.NoError(a.t, errors.Join(errs[:sales]...))
	require.ErrorIs(a.t, errs[sales], leat.ErrConflict)

	sold := sales
	for _, row := range a.oracle.live("totals") {
		before, err := strconv.Atoi(row.value)
		require.NoError(a.t, err)
		sold += before
	}
	a.oracle.put("totals", "sold", strconv.Itoa(sold))
}

// transfer commits one transaction of a Kafka client, and aborts another.
func transfer(a *app) {
	client, err := a.kafkaClient(kgo.TransactionalID("transfers"), kafkatest.AwaitPartitions())
	require.NoError(a.t, err)
	defer client.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		require.NoError(a.t, client.BeginTransaction())
		_, _, err := client.ProducerID(a.ctx) // producing would wait for it in a mutex, which stops the clock
		require.NoError(a.t, err)
		for _, topic := range []string{"transfers", "accounts"} {
			key, value := a.rowKey(), a.newValue()
			r := &kgo.Record{Topic: topic, Key: []byte(key), Value: []byte(value), Timestamp: a.clock.Now()}
			require.NoError(a.t, client.ProduceSync(a.ctx, r).FirstErr())
			if end == kgo.TryCommit {
				a.oracle.put(topic, key, value)
			} else {
				a.oracle.aborted[value] = true
			}
		}
		require.NoError(a.t, client.EndTransaction(a.ctx, end))
	}
}

// scheduleReports expects one record on each of the next days.
func scheduleReports(a *app) {
	daily := leat.Schedule{Name: "daily", Cron: "0 6 * * *", Topic: "reports", Key: []byte("report"), Value: []byte("daily")}
	require.NoError(a.t, a.log().SetSchedule(a.ctx, daily))
	tick := a.clock.Now().Truncate(day).Add(6 * time.Hour)
	for range 100 {
		a.oracle.add("reports", entry{key: "report", value: "daily", from: tick})
		tick = tick.Add(day)
	}
}

// invalid begins the values that a reader rejects.
const invalid = "invalid "

// requestWork produces records that each have one result, and a record that becomes a dead letter.
func requestWork(a *app, requests, results, deadLetters string) {
	for range 3 {
		key, value := a.newKey(), a.newValue()
		a.produce(requests, key, value)
		a.oracle.put(results, key, value)
	}
	key, value := a.newKey(), invalid+a.newValue()
	a.produce(requests, key, value)
	a.oracle.put(deadLetters, key, value)
}

// storeResult produces the result of a request, or rejects the request.
func storeResult(tx *leat.Tx, results string, request leat.Record) error {
	if strings.HasPrefix(string(request.Value), invalid) {
		return leat.Reject(errors.New("invalid request"))
	}
	return tx.Produce(leat.Record{Topic: results, Key: request.Key, Value: request.Value})
}

func bill(ctx context.Context, _ *machines, log *leat.Log) error {
	return log.Process(ctx, "billing", []string{"payments"}, func(tx *leat.Tx, payment leat.Record) error {
		return storeResult(tx, "receipts", payment)
	}, leat.WithDeadLetters(""))
}

func requestMails(a *app) {
	requestWork(a, "mails", "sent", "dlq.mailer")
	reminder := entry{key: a.newKey(), value: a.newValue(), from: a.clock.Now().Add(halfDay)}
	a.produce("mails", reminder.key, reminder.value, leat.NotBefore(reminder.from))
	a.oracle.add("sent", reminder)
}

// sendMails fails the first attempt of every fourth job.
func sendMails(ctx context.Context, _ *machines, log *leat.Log) error {
	return log.Work(ctx, "mailer", []string{"mails"}, func(ctx context.Context, job *leat.Job) error {
		if job.Attempt == 1 && job.Offset%4 == 0 {
			return errors.New("mail server is busy")
		}
		return log.Update(ctx, func(tx *leat.Tx) error {
			return errors.Join(storeResult(tx, "sent", job.Record), tx.Ack(job))
		})
	})
}

// collectVisits appends each visit to the row of its key. Every key occurs once, so a visit that is counted twice shows.
func collectVisits(ctx context.Context, _ *machines, log *leat.Log) (err error) {
	type visit = leat.TypedRecord[string, string]
	existing, err := log.Topic(ctx, "visits")
	if err != nil {
		return err
	}
	text := leat.StringCodec()
	declared := existing.Config() // events change the partitions and the retention
	visits, err := leat.OpenTopic(ctx, log, "visits", text, text, leat.TopicConfig{Partitions: declared.Partitions})
	if err != nil {
		return err
	}
	visitors, err := leat.OpenAggregate(ctx, visits, "visitors", text, text, func(v visit) []string { return []string{v.Key} },
		func(_ string, row *string, v visit) error {
			*row += v.Value
			return nil
		}, leat.AggregateConfig[string]{})
	if err != nil {
		return err
	}
	for err == nil {
		time.Sleep(time.Second)
		_, err = visitors.Sync(ctx)
	}
	return errors.Join(err, visitors.Close())
}
