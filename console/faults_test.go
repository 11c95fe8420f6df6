package console_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"html"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// request is a page, with a form if it is posted. The form needs no confirmation.
type request struct{ page, form string }

func (r request) String() string { return strings.TrimSpace(r.page + " " + r.form) }

func (r request) to(t *testing.T, c *console.Console) *httptest.ResponseRecorder {
	if r.form != "" {
		return postWith(t.Context(), c, r.page, r.form+"&confirmed=&once="+rand.Text())
	}
	return record(c, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+r.page, nil))
}

// postWith submits a form.
func postWith(ctx context.Context, c *console.Console, page, form string) *httptest.ResponseRecorder {
	req := httptest.NewRequestWithContext(ctx, http.MethodPost, "/"+page, strings.NewReader(form))
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return record(c, req)
}

func record(c *console.Console, req *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, req)
	return w
}

// faultyBroker is a broker with records, groups, a user, an ACL and a quota behind a proxy.
type faultyBroker struct {
	*kafkatest.Proxy
	log *leat.Log
}

var midway = map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {Offset: 1}, {Topic: "orders", Partition: 1}: {Offset: 2}}

func newFaultyBroker(t *testing.T) *faultyBroker {
	log := leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 2 }))
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for _, topic := range []string{"invoices", "orders"} {
		makeTopic(t, log, topic, 2)
		for i := range 7 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Partition: int32(i % 2), Value: fmt.Append(nil, "needle ", i), Timestamp: time.Now().Add(-time.Hour + time.Duration(i)*time.Second)})
			require.NoError(t, err)
		}
	}
	require.NoError(t, p.Close())
	require.NoError(t, log.SetGroupOffsets(t.Context(), "stopped", midway))
	require.NoError(t, log.SetGroupOffsets(t.Context(), "working", midway))
	member, err := log.JoinGroup(t.Context(), "working", []string{"orders"}, leat.WithAutoCommit(time.Hour))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, member.Close()) })
	_, err = member.Poll(t.Context(), 1)
	require.NoError(t, err)
	b := &faultyBroker{kafkatest.NewProxy(t, leattest.ServeKafka(t, log)), log}
	b.do(t, setUser, setRule, setQuota)
	return b
}

var (
	setUser  = request{"users", "action=set&name=ada&password=p&again=p"}
	setRule  = request{"rights", "user=ada&operation=read&kind=topic&name=orders"}
	setQuota = request{"quotas", "user=ada&producer_byte_rate=1000"}
)

// connect returns a console whose client retries once, at once.
func (b *faultyBroker) connect(t *testing.T) *console.Console {
	c, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(b.Addr()), kgo.RequestRetries(1), kgo.RecordRetries(1), kgo.MetadataMinAge(10 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return time.Millisecond })}, console.WithSharedTemplates())
	require.NoError(t, err)
	return c
}

// do makes changes without a fault.
func (b *faultyBroker) do(t *testing.T, changes ...request) {
	b.Inject(kafkatest.Fault{})
	c := b.connect(t)
	defer c.Close()
	for _, r := range changes {
		w := r.to(t, c)
		require.Equal(t, http.StatusSeeOther, w.Code, "%s: %s", r, words(w.Body.String()))
	}
}

// faults returns the detectable faults of the last run, once, and persistently where a retry hides them.
func (b *faultyBroker) faults() (all []kafkatest.Fault) {
	for i, f := range b.Faults() {
		if i%testenv.Size(5, 1) != 0 || f.Undetectable || f.Skip > 2 || strings.HasSuffix(f.Path, ".Entity") { // only an echo of the request
			continue
		}
		all = append(all, f)
		if f.Repeat = true; f.Code != kerr.UnknownServerError.Code && (f.Skip == 0 || f.Key == kmsg.ListOffsets) { // errors that clients retry
			all = append(all, f)
		}
	}
	return all
}

var (
	marked    = regexp.MustCompile(`(?i)unknown|cannot be read|aborted:|unreachable|^none$|^in sync|^up to \d`)
	explained = regexp.MustCompile(`(is|are|be) unknown|unknown number|Aborted:|up to \d+ record`) // matches no correct page
	// alarms may say anything, because they cannot be mistaken for health. variable matches text
	// that changes with time.
	alarms = regexp.MustCompile(`(?s)<ul class="troubles">.*?</ul>|<div id="gaps".*?</div>|"(end|unread)":"(The result is incomplete|Aborted:)[^\n]*` +
		`|Some data is unavailable[^<]*|<h2>Affected topics</h2>.*?</table>`)
	variable = regexp.MustCompile(`(?s)<figure.*?</figure>|<header>.*?</header>|\d+ (s|min|h) ago|"(found|scanned|total)":\d+|"indexes":\[.*?]`)
	clauses  = regexp.MustCompile(`<[^>]*>|, | with |\\n|[{}]|","`)
)

// statements counts the table cells and clauses of a page, and the plan of a reset.
func statements(page string) map[string]int {
	page = strings.NewReplacer(`\u003c`, "<", `\u003e`, ">", `name="plan" value=`, ">").Replace(page)
	counts := make(map[string]int)
	for _, s := range clauses.Split(variable.ReplaceAllString(alarms.ReplaceAllString(page, ""), ""), -1) {
		if s = strings.Trim(s, " \n,\""); s != "" && s != `rows":` {
			counts[html.UnescapeString(s)]++
		}
	}
	return counts
}

// requireHonest fails unless a page is an error, is correct, or marks what it lacks as unknown and states
// nothing that the correct page does not.
func requireHonest(t *testing.T, name string, want string, w *httptest.ResponseRecorder) {
	t.Helper()
	if w.Code >= http.StatusInternalServerError {
		return
	}
	page := w.Body.String()
	if !assert.Equal(t, http.StatusOK, w.Code, "%s: %s", name, words(page)) {
		return
	}
	right, got := statements(want), statements(page)
	marks := func(page string) int { return len(marked.FindAllString(page, -1)) + strings.Count(page, `class="bad"`) }
	flagged := marks(page) > marks(want) || explained.MatchString(page)
	for s, n := range got {
		if n > right[s] && !marked.MatchString(s) {
			t.Errorf("%s: the page wrongly states %q", name, s)
		}
	}
	for s, n := range right {
		if got[s] < n && !flagged {
			t.Errorf("%s: the page silently lacks %q", name, s)
			return
		}
	}
}

var snapshotPages = []request{
	{page: ""}, {page: "topics"}, {page: "topic?name=orders"}, {page: "groups"}, {page: "group?name=stopped"}, {page: "cluster"},
	{page: "records?topic=orders"}, {page: "find?topic=orders&text=needle"},
	{"group", "name=stopped&action=preview&to=oldest"}, {"group", "name=stopped&action=preview&to=shift&number=1"},
}

// testSnapshotFaults injects faults into each response that the snapshot is built from, and checks
// the pages that use it.
func testSnapshotFaults(t *testing.T, b *faultyBroker, pages []request, wanted func(kafkatest.Fault) bool) {
	run := func(f kafkatest.Fault, each func(i int, w *httptest.ResponseRecorder)) []kafkatest.Fault {
		b.Inject(f)
		c := b.connect(t)
		defer c.Close()
		if err := c.PinSnapshot(t.Context()); err != nil {
			require.True(t, b.Injected(), err)
			return nil // every page is this error
		}
		faults := b.faults()
		b.Inject(kafkatest.Fault{})
		for i, r := range pages {
			each(i, r.to(t, c))
		}
		return faults
	}
	var want []string
	faults := run(kafkatest.Fault{}, func(i int, w *httptest.ResponseRecorder) {
		require.Equal(t, http.StatusOK, w.Code, pages[i])
		require.NotRegexp(t, explained, words(w.Body.String()), pages[i])
		want = append(want, w.Body.String())
	})
	faults = slices.DeleteFunc(faults, func(f kafkatest.Fault) bool { return !wanted(f) })
	require.NotEmpty(t, faults)
	for _, f := range faults {
		run(f, func(i int, w *httptest.ResponseRecorder) { requireHonest(t, fmt.Sprint(f, " /", pages[i]), want[i], w) })
	}
	t.Log(len(faults), "faults")
}

func TestFaultsInSnapshot(t *testing.T) {
	testSnapshotFaults(t, newFaultyBroker(t), snapshotPages, func(kafkatest.Fault) bool { return true })
}

// eachFault sends a request without a fault, and then once for each fault of the responses that it needs
// besides the snapshot.
func (b *faultyBroker) eachFault(t *testing.T, r request, prepare func(), check func(f kafkatest.Fault, w *httptest.ResponseRecorder)) {
	run := func(f kafkatest.Fault) {
		prepare()
		b.Inject(kafkatest.Fault{})
		c := b.connect(t)
		defer c.Close()
		require.NoError(t, c.PinSnapshot(t.Context()))
		b.Inject(f)
		check(f, r.to(t, c))
	}
	run(kafkatest.Fault{})
	faults := b.faults()
	require.NotEmpty(t, faults)
	for _, f := range faults {
		run(f)
	}
}

func testPageFaults(t *testing.T, b *faultyBroker, r request) {
	var want string
	b.eachFault(t, r, func() {}, func(f kafkatest.Fault, w *httptest.ResponseRecorder) {
		if want == "" {
			want = w.Body.String()
			require.Equal(t, http.StatusOK, w.Code, want)
			require.NotRegexp(t, explained, want)
		}
		requireHonest(t, f.String(), want, w)
	})
}

// concurrently runs a subtest for each item, all at once: they mostly wait between retries.
func concurrently[T fmt.Stringer](t *testing.T, items []T, test func(*testing.T, T)) {
	done := make(chan bool)
	for _, item := range items {
		go func() { done <- t.Run(item.String(), func(t *testing.T) { test(t, item) }) }()
	}
	for range items {
		<-done
	}
}

func TestFaultsInPages(t *testing.T) {
	t.Parallel()
	concurrently(t, []request{
		{page: "topic?name=orders"}, {page: "group?name=stopped"}, {page: "group?name=working"},
		{page: "records?topic=orders"}, {page: "find?topic=orders&text=needle&from=time&time=2001-01-01"},
		{page: "record?topic=orders&partition=0&offset=3"}, {page: "download?topic=orders&partition=0&offset=3"},
		{page: "users"}, {page: "rights?do=read&kind=topic&name=orders"}, {page: "quotas"},
		{"group", "name=stopped&action=preview&to=time&time=2001-01-01"},
	}, func(t *testing.T, r request) { testPageFaults(t, newFaultyBroker(t), r) })
}

// action is a change, and the Kafka request that performs it.
type action struct {
	request
	key     kmsg.Key
	prepare func(t *testing.T, b *faultyBroker)
}

// testActionFaults requires that an action reports success only if the broker has confirmed it, and reports
// a rejection or a missing object only if the broker has.
func testActionFaults(t *testing.T, b *faultyBroker, a action) {
	prepare := func() {
		if a.prepare != nil {
			a.prepare(t, b)
		}
	}
	b.eachFault(t, a.request, prepare, func(f kafkatest.Fault, w *httptest.ResponseRecorder) {
		page := words(w.Body.String())
		switch {
		case !b.Injected():
			assert.Equal(t, http.StatusSeeOther, w.Code, "%s: %s", f, page)
		case f.Key == kmsg.DeleteGroups && f.Kind == kafkatest.Fail && f.Repeat: // the retry finds the group deleted
		case f.Key == a.key && (f.Repeat || f.Code == kerr.UnknownServerError.Code):
			assert.GreaterOrEqual(t, w.Code, http.StatusBadRequest, f)
			if f.Kind != kafkatest.Fail && a.key != kmsg.CreateTopics && a.key != kmsg.DeleteTopics && a.key != kmsg.CreatePartitions { // retries of these are rejected
				assert.Contains(t, page, "outcome is unknown", f)
			}
		case f.Key != a.key:
			assert.NotEqual(t, http.StatusNotFound, w.Code, "%s: %s", f, page)
			if w.Code == http.StatusSeeOther {
				assert.True(t, slices.ContainsFunc(b.Faults(), func(seen kafkatest.Fault) bool { return seen.Key == a.key }), "%s: success without a %s request", f, a.key.Name())
			}
		}
	})
}

func TestFaultsInActions(t *testing.T) {
	t.Parallel()
	doing := func(r request) func(*testing.T, *faultyBroker) {
		return func(t *testing.T, b *faultyBroker) { b.do(t, r) }
	}
	without := func(t *testing.T, b *faultyBroker) {
		if err := b.log.DeleteTopic(t.Context(), "t"); err != nil {
			require.ErrorIs(t, err, leat.ErrUnknownTopic)
		}
	}
	with := func(t *testing.T, b *faultyBroker) { without(t, b); makeTopic(t, b.log, "t", 1) }
	group := func(t *testing.T, b *faultyBroker) {
		require.NoError(t, b.log.SetGroupOffsets(t.Context(), "stopped", midway))
	}
	concurrently(t, []action{
		{request{"topics", "name=t"}, kmsg.CreateTopics, without},
		{request{"topic", "name=t&action=delete&confirm=t"}, kmsg.DeleteTopics, with},
		{request{"topic", "name=t&action=partitions&partitions=2"}, kmsg.CreatePartitions, with},
		{request{"topic", "name=orders&action=set&setting=retention.ms&value=-1"}, kmsg.IncrementalAlterConfigs, nil},
		{request{"topic", "name=orders&action=inherit&setting=retention.ms"}, kmsg.IncrementalAlterConfigs, nil},
		{request{"records", "topic=orders&value=v"}, kmsg.Produce, nil},
		{request{"group", "name=stopped&action=reset&plan=" + url.QueryEscape(`[{"t":"orders","p":0,"o":0},{"t":"orders","p":1,"o":0}]`)}, kmsg.OffsetCommit, nil},
		{request{"group", "name=stopped&action=delete&confirm=stopped"}, kmsg.DeleteGroups, group},
		{setUser, kmsg.AlterUserSCRAMCredentials, nil},
		{request{"users", "action=delete&name=ada"}, kmsg.AlterUserSCRAMCredentials, doing(setUser)},
		{setRule, kmsg.CreateACLs, nil},
		{request{"rights", "action=delete&rule=" + url.QueryEscape(`["ada","read","topic:orders","*",false]`)}, kmsg.DeleteACLs, doing(setRule)},
		{setQuota, kmsg.AlterClientQuotas, nil},
		{request{"quotas", "action=delete&user=ada"}, kmsg.AlterClientQuotas, doing(setQuota)},
	}, func(t *testing.T, a action) { testActionFaults(t, newFaultyBroker(t), a) })
}

// TestFaultsWithSeveralNodes has the proxy describe a second node that drains, and a third that is down.
func TestFaultsWithSeveralNodes(t *testing.T) {
	b := newFaultyBroker(t)
	b.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		switch r := resp.(type) {
		case *kmsg.MetadataResponse:
			r.Brokers = append(r.Brokers, r.Brokers[0])
			r.Brokers[1].NodeID = 7
		case *kmsg.DescribeClusterResponse:
			r.Brokers = append(r.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: 8, Host: "gone", IsFenced: true})
		case *kmsg.DescribeConfigsResponse:
			for i := range r.Resources {
				r.Resources[i].ErrorCode, r.Resources[i].Configs = 0, []kmsg.DescribeConfigsResponseResourceConfig{
					{Name: "leat.node.draining", Value: new("true")}, {Name: "leat.node.shards", Value: new("3")},
					{Name: "leat.node.transfers", Value: new(`[{"shard":5,"incoming":true,"bytes":1,"total":2},{"shard":6,"incoming":true}]`)},
				}
			}
		case *kmsg.IncrementalAlterConfigsResponse:
			r.Resources[0].ErrorCode = 0
		}
	})
	c := b.connect(t)
	require.Regexp(t, `(?s)<td>1 B of 2 B</td>.*<td>starting</td>`, request{page: "cluster"}.to(t, c).Body.String())
	require.NoError(t, c.Close())
	testSnapshotFaults(t, b, []request{{page: ""}, {page: "cluster"}}, func(f kafkatest.Fault) bool {
		return f.Key == kmsg.DescribeConfigs || f.Key == kmsg.DescribeCluster
	})
	testPageFaults(t, b, request{page: "cluster"})
	testActionFaults(t, b, action{request: request{"cluster", "node=7&action=drain"}, key: kmsg.IncrementalAlterConfigs})
}

func TestLiveViewReportsFaults(t *testing.T) {
	b := newFaultyBroker(t)
	for _, f := range []kafkatest.Fault{
		{Key: kmsg.ListOffsets, Kind: kafkatest.Fail, Path: "Topics.Partitions", Code: kerr.UnknownServerError.Code, Repeat: true},
		{Key: kmsg.Fetch, Kind: kafkatest.Fail, Path: "Topics.Partitions", Code: kerr.TopicAuthorizationFailed.Code, Repeat: true},
	} {
		b.Inject(f)
		c := b.connect(t)
		page := request{page: "find?topic=orders&partition=1&follow=1&from=oldest"}.to(t, c).Body.String()
		require.Regexp(t, `"end":"(The result is incomplete|Aborted:)`, page, f)
		require.NoError(t, c.Close())
	}
}

func TestLostQuorumIsNotShownAsEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := replicationtest.NewCluster(t, 3)
		makeTopic(t, nodes.Node(1), "orders", 3)
		store(t, nodes.Node(1), "orders", 0, "a", "b", "c")
		require.NoError(t, nodes.Node(1).SetGroupOffsets(t.Context(), "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders"}: {Offset: 1}}))
		c := newConsole(t, nodes.Node(1))
		nodes.Kill(2, 3)
		for hang := time.Now().Add(2 * time.Minute); !nodes.Node(1).Metrics().Cluster.NoQuorum; time.Sleep(10 * time.Millisecond) {
			require.True(t, time.Now().Before(hang), "the node does not notice the loss")
		}
		require.NoError(t, c.PinSnapshot(t.Context()))
		for page, want := range map[string]string{
			"": "may have lost its quorum", "topics": "orders unknown", "topic?name=orders": "unknown number of records", "cluster": "may have lost its quorum",
			"groups": "Some groups may be unknown", "records?topic=orders": "cannot be read", "find?topic=orders&text=a": "The result is incomplete",
		} {
			text := words(request{page: page}.to(t, c).Body.String())
			require.Contains(t, text, want, page)
			require.NotRegexp(t, `\b0 records|is empty|No alerts|no groups yet|No record matches|\d up\b`, text, page)
		}
	})
}
