package console_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/access/localuser"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/leattest"
)

// visitor is a browser without JavaScript.
type visitor struct {
	t      *testing.T
	base   string // ends in a slash
	client *http.Client
}

// visit serves h under path until the test ends.
func visit(t *testing.T, path string, h http.Handler) *visitor {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	return visitOver(t, ln, new(http.Transport), path, h)
}

// visitInMemory is visit for a testing/synctest bubble.
func visitInMemory(t *testing.T, h http.Handler) *visitor {
	t.Helper()
	host := faultnet.New(1).Node("127.0.0.1")
	ln, err := host.Listen("127.0.0.1:8080")
	require.NoError(t, err)
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
	// The kernel knows no user for these connections.
	waived := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(localuser.Waive(r.Context())))
	})
	return visitOver(t, ln, &http.Transport{DialContext: dial}, "/", waived)
}

func visitOver(t *testing.T, ln net.Listener, transport *http.Transport, path string, h http.Handler) *visitor {
	mux := http.NewServeMux()
	mux.Handle(path, h)
	s := &httptest.Server{Listener: ln, Config: &http.Server{Handler: mux}}
	s.Start()
	t.Cleanup(s.Close)
	jar, err := cookiejar.New(nil)
	require.NoError(t, err)
	client := &http.Client{Jar: jar, Transport: transport}
	t.Cleanup(client.CloseIdleConnections)
	return &visitor{t, s.URL + path, client}
}

// open returns a page.
func (v *visitor) open(page string) (status int, body string, h http.Header) {
	v.t.Helper()
	resp, err := v.client.Get(v.base + page)
	require.NoError(v.t, err)
	return v.read(resp)
}

func (v *visitor) read(resp *http.Response) (int, string, http.Header) {
	v.t.Helper()
	b, err := io.ReadAll(resp.Body)
	require.NoError(v.t, err)
	require.NoError(v.t, resp.Body.Close())
	return resp.StatusCode, string(b), resp.Header
}

// see returns a page, and requires status 200.
func (v *visitor) see(page string) string {
	v.t.Helper()
	status, body, _ := v.open(page)
	require.Equal(v.t, http.StatusOK, status, "%s: %s", page, body)
	return body
}

var (
	onceField = regexp.MustCompile(`name="once" value="([^"]+)"`)
)

var questionForm = regexp.MustCompile(`(?s)id="question".*?<form method="post" action="([^"]*)".*?</form>`)

// post submits fields to an address.
func (v *visitor) post(address string, fields url.Values) (status int, body string) {
	v.t.Helper()
	resp, err := v.client.PostForm(v.base+address, fields)
	require.NoError(v.t, err)
	status, body, _ = v.read(resp)
	return status, body
}

// agree answers the question with which a page has responded.
func (v *visitor) agree(page, question string) (status int, body string) {
	v.t.Helper()
	form := questionForm.FindStringSubmatch(question)
	require.NotNil(v.t, form, "no question in %s", words(question))
	path, _, _ := strings.Cut(page, "?")
	return v.post(path+html.UnescapeString(form[1]), inputOf(form[0]))
}

// send submits a page's form, agrees if there is a question, and returns the resulting page.
func (v *visitor) send(page string, fields ...string) (status int, body string) {
	v.t.Helper()
	status, body = v.submit(page, fields...)
	if questionForm.MatchString(body) {
		return v.agree(page, body)
	}
	return status, body
}

// submit submits a page's form, and returns the response.
func (v *visitor) submit(page string, fields ...string) (status int, body string) {
	v.t.Helper()
	path, _, _ := strings.Cut(page, "?")
	return v.post(path, v.fill(page, fields...))
}

// fill returns fields with the hidden ones that every form of a page has.
func (v *visitor) fill(page string, fields ...string) url.Values {
	v.t.Helper()
	_, from, _ := v.open(page)
	once := onceField.FindStringSubmatch(from)
	require.NotNil(v.t, once, "%s has no form", page)
	f := url.Values{"once": {once[1]}}
	for i := 0; i < len(fields); i += 2 {
		f.Set(fields[i], fields[i+1])
	}
	return f
}

// find returns the rows of a search, arranged as script.js does, and its last event.
func (v *visitor) find(query string) (rows string, last event) {
	v.t.Helper()
	status, body, _ := v.open("find?" + query)
	require.Equal(v.t, http.StatusOK, status, body)
	var shown []string
	for line := range strings.Lines(body) {
		last = event{}
		require.NoError(v.t, json.Unmarshal([]byte(line), &last))
		added := strings.SplitAfter(last.Rows, "</tr>")
		require.Len(v.t, last.Indexes, len(added)-1)
		for i, at := range last.Indexes {
			shown = slices.Insert(shown, at, added[i])
		}
		shown = shown[:min(len(shown), 500)]
	}
	return strings.Join(shown, ""), last
}

type event struct {
	Rows           string
	Found          int
	Scanned, Total int64
	End, Next      string
	Indexes        []int
}

// words returns the text of a page, without its tags.
func words(page string) string {
	return strings.Join(strings.Fields(html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(page, " "))), " ")
}

func newConsole(t *testing.T, log *leat.Log, opts ...console.Option) *console.Console {
	t.Helper()
	c, err := console.New(log, opts...)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

// store produces values to a partition, with timestamps one millisecond apart.
func store(t *testing.T, log *leat.Log, topic string, partition int32, values ...string) {
	t.Helper()
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	began := time.Now().Add(-time.Minute)
	for i, v := range values {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Partition: partition, Key: fmt.Append(nil, "k", i), Value: []byte(v), Timestamp: began.Add(time.Duration(i) * time.Millisecond)})
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
}

func makeTopic(t *testing.T, log *leat.Log, name string, partitions int) {
	t.Helper()
	_, err := log.CreateTopic(t.Context(), name, leat.TopicConfig{Partitions: partitions})
	require.NoError(t, err)
}

func TestPages(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "orders", 3)
	store(t, log, "orders", 1, "two lamps", "a chair")
	require.NoError(t, log.SetGroupOffsets(t.Context(), "billing", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "orders", Partition: 1}: {Offset: 1}}))
	c := newConsole(t, log)
	mounted := map[string]*visitor{
		"below a path":      visit(t, "/admin/log/", c),
		"without a prefix":  visit(t, "/admin/log/", http.StripPrefix("/admin/log", c)),
		"at the root":       visit(t, "/", c),
		"another's brokers": nil,
	}
	other, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(leattest.ServeKafka(t, log))})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, other.Close()) })
	mounted["another's brokers"] = visit(t, "/", other)
	for name, v := range mounted {
		t.Run(name, func(t *testing.T) {
			v.t = t
			for page, want := range map[string]string{
				"": "1 topic with 2 records", "topics": "orders 2", "topic?name=orders": "Consumer groups Name State Lag in this topic billing no members 1", "records?topic=orders": "two lamps",
				"record?topic=orders&partition=1&offset=0": "two lamps", "groups": "billing no members 1 orders", "group?name=billing": "lag of 1 record", "cluster": "1 node",
			} {
				require.Contains(t, words(v.see(page)), want, page)
			}
			require.Contains(t, v.see("style.css"), "body")
			require.Contains(t, v.see("script.js"), "refresh")
			require.Contains(t, words(v.see("")), "Group billing has no active members; its lag is 1 record. Start its consumers")
			status, body, _ := v.open("nothing")
			require.Equal(t, http.StatusNotFound, status)
			require.Contains(t, body, "Page not found.")
			for _, page := range []string{"topic?name=no", "records?topic=no", "record?topic=orders&partition=1&offset=7", "group?name=no"} {
				status, body, _ := v.open(page)
				require.Equal(t, http.StatusNotFound, status, page)
				require.Contains(t, body, "does not exist.", page)
			}
		})
	}
}

// TestLinksStayInConsole follows every link of every page. None is broken or leaves the console.
func TestLinksStayInConsole(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "a.b_c-d", 2)
	store(t, log, "a.b_c-d", 0, `{"a":[1]}`, "")
	odd := `g/../?x=1&y="<é>`
	require.NoError(t, log.SetGroupOffsets(t.Context(), odd, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "a.b_c-d"}: {Offset: 1}}))
	v := visit(t, "/deep/er/", newConsole(t, log))
	seen := map[string]bool{}
	next := []string{v.base}
	links := regexp.MustCompile(`(?:href|src)="([^"]*)"`)
	for len(next) > 0 {
		page := next[0]
		next = next[1:]
		if seen[page] {
			continue
		}
		seen[page] = true
		require.True(t, strings.HasPrefix(page, v.base), page)
		resp, err := v.client.Get(page)
		require.NoError(t, err)
		status, body, h := v.read(resp)
		if strings.Contains(page, "record?") && status == http.StatusNotFound {
			continue // the previous or next record does not exist
		}
		require.Equal(t, http.StatusOK, status, page)
		if !strings.HasPrefix(h.Get("Content-Type"), "text/html") {
			continue
		}
		at, err := url.Parse(page)
		require.NoError(t, err)
		for _, l := range links.FindAllStringSubmatch(body, -1) {
			to, err := at.Parse(html.UnescapeString(l[1]))
			require.NoError(t, err)
			to.Fragment = ""
			next = append(next, to.String())
		}
	}
	require.Contains(t, seen, v.base+"group?name="+url.QueryEscape(odd))
	require.Greater(t, len(seen), 15)
}

func TestProduceAndFind(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "orders", 4)
	v := visit(t, "/", newConsole(t, log))
	status, body := v.send("records?topic=orders", "topic", "orders", "key", "ada", "value", "{\"customer\": {\"name\": \"Ada\"}, \"items\": [\"lamp\"]}", "headers", "source=web\r\nempty=", "partition", "3")
	require.Equal(t, http.StatusOK, status, body)
	require.Contains(t, words(body), "The record was produced to partition 3 at offset 0.")
	for i := range 30 {
		status, _ = v.send("records?topic=orders", "topic", "orders", "key", fmt.Sprint("k", i), "value", "nothing of the kind")
		require.Equal(t, http.StatusOK, status)
	}
	for query, found := range map[string]int{
		"text=lamp": 1, "text=ada": 1, "text=web": 1, "text=kind": 30, "text=nowhere": 0,
		"where=key&text=ada": 1, "where=key&text=lamp": 0, "where=value&text=lamp": 1, "where=value&text=ada": 0,
		"where=header&name=source&text=we": 1, "where=header&name=other&text=web": 0, "where=header&name=empty": 1,
		"where=json&name=customer.name&text=Ada": 1, "where=json&name=$.items[0]&text=lamp": 1, "where=json&name=customer.name&text=lamp": 0,
		"where=json&name=customer": 1, "where=json&name=customer.age": 0, "text=lamp&partition=3": 1, "text=lamp&partition=1": 0,
		"text=lamp&from=oldest": 1, "text=lamp&from=offset&offset=1": 0, "text=lamp&from=time&time=2026-01-02+15:04": 1, "text=lamp&from=time&time=2126-01-02": 0,
	} {
		rows, last := v.find("topic=orders&" + query)
		require.Equal(t, found, last.Found, query)
		require.Equal(t, found, strings.Count(rows, "<tr>"), query)
		require.NotEmpty(t, last.End, query)
		require.Equal(t, last.Total, last.Scanned, query)
	}
	record := words(v.see("record?topic=orders&partition=3&offset=0"))
	require.Contains(t, record, "source web")
	require.Contains(t, record, "customer 1 field name Ada")
	require.Contains(t, record, `| leat produce orders --input json`)
	require.Contains(t, words(v.see("record?topic=orders&partition=3&offset=0&view=hex")), "00000000 7b 22 63")
	for _, bad := range []string{"partition=9", "from=offset&offset=x", "from=time&time=soon"} {
		status, body, _ := v.open("records?topic=orders&" + bad)
		require.Equal(t, http.StatusBadRequest, status, bad)
		require.Contains(t, body, `aria-invalid="true"`, bad)
	}
}

// TestPaging pages through a topic from both ends. Each record appears once, in timestamp order.
func TestPaging(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 3)
	var values []string
	for i := range 70 {
		values = append(values, fmt.Sprint("v", i, "."))
	}
	store(t, log, "t", 0, values...)
	store(t, log, "t", 2, values...)
	v := visit(t, "/", newConsole(t, log))
	offsets := regexp.MustCompile(`record\?offset=(\d+)&amp;partition=(\d+)`)
	next := regexp.MustCompile(`<a href="([^"]+)">(?:Older|Newer) records`)
	for _, from := range []string{"newest", "oldest"} {
		seen := map[string]int{}
		last := map[string]string{}
		pages := 0
		for page := "records?topic=t&from=" + from; page != ""; pages++ {
			body := v.see(page)
			for _, m := range offsets.FindAllStringSubmatch(body, -1) {
				seen[m[2]+":"+m[1]]++
				last[m[2]] = m[1]
			}
			page = ""
			if m := next.FindStringSubmatch(body); m != nil {
				page = html.UnescapeString(m[1])
			}
		}
		require.Len(t, seen, 140, from)
		for at, n := range seen {
			require.Equal(t, 1, n, at)
		}
		end := map[string]string{"newest": "0", "oldest": "69"}[from]
		require.Equal(t, map[string]string{"0": end, "2": end}, last)
		require.Equal(t, 3, pages)
	}
}

// TestSearchOfManyPartitions searches more partitions than are read at a time, from a time after
// which only some have records.
func TestSearchOfManyPartitions(t *testing.T) {
	const partitions = 200
	log := leattest.New(t)
	makeTopic(t, log, "t", partitions)
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	now := time.Now().UTC()
	for i := range int32(partitions) {
		p.Produce(t.Context(), leat.Record{Topic: "t", Partition: i, Value: []byte("lamp"), Timestamp: now.Add(-time.Hour)}, nil)
		if i >= 150 {
			p.Produce(t.Context(), leat.Record{Topic: "t", Partition: i, Value: []byte("lamp"), Timestamp: now}, nil)
		}
	}
	require.NoError(t, p.Close())
	v := visit(t, "/", newConsole(t, log))
	for from, want := range map[string]int{now.Add(-time.Minute).Format(time.RFC3339): 50, "1969-12-31": 250, "2999-01-01": 0} {
		_, last := v.find("topic=t&text=lamp&from=time&time=" + from)
		require.Equal(t, want, last.Found, from)
		require.EqualValues(t, want, last.Scanned, from)
		require.EqualValues(t, want, last.Total, from)
	}
	require.Contains(t, v.see("records?topic=t"), "Only the 64 partitions")
	require.NotContains(t, v.see("records?topic=t&text=lamp"), "Only the")
}

func TestFollow(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 100) // more than a page reads
	store(t, log, "t", 0, "before")
	c := newConsole(t, log)
	v := visit(t, "/", c)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, v.base+"find?topic=t&follow=1&text=new", nil)
	require.NoError(t, err)
	resp, err := v.client.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	dec := json.NewDecoder(resp.Body)
	var e event
	require.NoError(t, dec.Decode(&e)) // the stream has started
	store(t, log, "t", 99, "old", "new")
	for e.Found == 0 {
		require.NoError(t, dec.Decode(&e))
	}
	require.Contains(t, words(e.Rows), "k1 new")
	require.NotContains(t, e.Rows, "old")
	require.NoError(t, c.Close()) // ends the stream
	for err == nil {
		err = dec.Decode(&e)
	}
}

func TestTopicChanges(t *testing.T) {
	log := leattest.New(t)
	v := visit(t, "/", newConsole(t, log))
	require.Contains(t, words(v.see("")), "An empty log")
	_, body := v.send("topics", "name", "orders", "partitions", "2")
	require.Contains(t, words(body), "The topic was created.")
	status, body := v.send("topics", "name", "orders")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "was rejected")
	require.Contains(t, words(body), "already exists (TOPIC_ALREADY_EXISTS)")
	require.NotContains(t, words(body), "Topic with this name", "Kafka's generic text")
	_, body = v.send("topic?name=orders", "name", "orders", "action", "set", "setting", "retention.ms", "value", "86400000")
	require.Contains(t, words(body), "retention.ms 1 day (86400000)")
	status, _ = v.send("topic?name=orders", "name", "orders", "action", "set", "setting", "retention.ms", "value", "long")
	require.Equal(t, http.StatusBadRequest, status)
	_, body = v.send("topic?name=orders", "name", "orders", "action", "inherit", "setting", "retention.ms")
	require.Contains(t, words(body), "all configs are inherited")
	_, body = v.send("topic?name=orders", "name", "orders", "action", "partitions", "partitions", "5")
	require.Contains(t, words(body), "5 partitions")
	status, body = v.send("topic?name=orders", "name", "orders", "action", "delete", "confirm", "order")
	require.Equal(t, http.StatusBadRequest, status)
	require.Contains(t, words(body), "Nothing was deleted")
	_, body = v.send("topic?name=orders", "name", "orders", "action", "delete", "confirm", "orders")
	require.Contains(t, words(body), "Topic orders was deleted.")
	_, err := log.Topic(t.Context(), "orders")
	require.ErrorIs(t, err, leat.ErrUnknownTopic)
}

func TestGroupLinksToDeadLetters(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	makeTopic(t, log, "dlq.failing", 1)
	for _, group := range []string{"failing", "healthy"} {
		require.NoError(t, log.SetGroupOffsets(t.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
	}
	v := visit(t, "/", newConsole(t, log))
	require.Contains(t, v.see("group?name=failing"), "Dead letters in dlq.failing")
	require.NotContains(t, v.see("group?name=healthy"), "Dead letters")
}

func TestReset(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 2)
	store(t, log, "t", 0, "0", "1", "2", "3")
	at := func(n leat.Offset) map[leat.TopicPartition]leat.OffsetAndMetadata {
		return map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: n}}
	}
	require.NoError(t, log.SetGroupOffsets(t.Context(), "g", at(2)))
	v := visit(t, "/", newConsole(t, log))
	committed := func() leat.Offset {
		all, err := log.GroupOffsets(t.Context(), "g")
		require.NoError(t, err)
		return all[leat.TopicPartition{Topic: "t"}].Offset
	}
	plan := regexp.MustCompile(`name="plan" value="([^"]*)"`)
	for _, c := range []struct {
		to, field, value, wantText string
		ends                       leat.Offset
	}{
		{"oldest", "", "", "2 records reprocessed", 0},
		{"newest", "", "", "4 records skipped", 4},
		{"shift", "number", "-3", "3 records reprocessed", 1},
		{"offset", "number", "99", "3 records skipped", 4},
		{"time", "time", "2026-01-01", "4 records reprocessed", 0},
	} {
		before := committed()
		_, body := v.send("group?name=g", "name", "g", "action", "preview", "to", c.to, c.field, c.value)
		require.Contains(t, words(body), c.wantText, c.to)
		require.Equal(t, before, committed(), "the preview changed something")
		m := plan.FindStringSubmatch(body)
		require.NotNil(t, m)
		_, body = v.send("group?name=g", "name", "g", "action", "reset", "plan", html.UnescapeString(m[1]))
		require.Contains(t, words(body), "The offsets were reset.")
		require.Equal(t, c.ends, committed(), c.to)
	}

	member, err := log.JoinGroup(t.Context(), "g", []string{"t"})
	require.NoError(t, err)
	_, err = member.Poll(t.Context(), 1)
	require.NoError(t, err)
	status, body := v.send("group?name=g", "name", "g", "action", "preview", "to", "newest")
	require.Equal(t, http.StatusConflict, status)
	require.Contains(t, words(body), "Group g has 1 member, which would ignore the change")
	require.NoError(t, member.Close())
	_, body = v.send("group?name=g", "name", "g", "action", "delete", "confirm", "g")
	require.Contains(t, words(body), "Group g was deleted.")
}

// TestPagesEscapeHTML checks that HTML in records and names is escaped.
func TestPagesEscapeHTML(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	evil := `"><script>alert(1)</script><img src=x onerror=alert(2)>` + "\u202e\x00\x1b[2J"
	p, err := log.NewProducer()
	require.NoError(t, err)
	for _, value := range []string{evil, `{"` + `<script>` + `": "<img src=x onerror=alert(2)>"}`} {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte(evil), Value: []byte(value), Headers: []leat.Header{{Key: evil, Value: []byte(evil)}}})
		require.NoError(t, err)
	}
	require.NoError(t, log.SetGroupOffsets(t.Context(), "<script>alert(3)</script>", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
	v := visit(t, "/", newConsole(t, log))
	group := url.QueryEscape("<script>alert(3)</script>")
	for _, page := range []string{"", "records?topic=t", "records?topic=t&where=json&name=" + group + "&text=" + group, "records?topic=" + url.QueryEscape(evil),
		"record?topic=t&partition=0&offset=0", "record?topic=t&partition=0&offset=0&part=1", "record?topic=t&partition=0&offset=0&view=hex", "record?topic=t&partition=0&offset=1", "groups", "group?name=" + group,
		"groups?deleted=" + group, "topics?search=" + group, "topics?deleted=" + group} {
		_, body, h := v.open(page)
		require.NotRegexp(t, `(?i)<script>|<img src=x|\x00|\x1b|\x{202e}`, body, page)
		policy := h.Get("Content-Security-Policy")
		require.Contains(t, policy, "default-src 'none'", page)
		require.NotContains(t, policy, "unsafe", page)
		require.NotRegexp(t, `(?i)<script(?: defer)?>|\son\w+=|\sstyle=`, regexp.MustCompile(`"[^"]*"`).ReplaceAllString(strings.Join(regexp.MustCompile(`<[^>]*>`).FindAllString(body, -1), ""), ""), "%s has something inline", page)
	}
	rows, _ := v.find("topic=t&text=script")
	require.NotRegexp(t, `(?i)<script>|<img`, rows)
	_, body, h := v.open("download?topic=t&partition=0&offset=0")
	require.Equal(t, evil, body)
	require.Equal(t, "application/octet-stream", h.Get("Content-Type"))
	require.Equal(t, "nosniff", h.Get("X-Content-Type-Options"))
	require.Equal(t, `attachment; filename="t-0-0.value"`, h.Get("Content-Disposition"))
}

// TestForgedForms checks the CSRF protection and read-only mode.
func TestForgedForms(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 1)
	c := newConsole(t, log)
	v, other := visit(t, "/", c), visit(t, "/", c)
	send := func(h http.Header) int {
		f := other.fill("topics", "name", "t", "action", "delete", "confirm", "t")
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, v.base+"topic", strings.NewReader(f.Encode()))
		require.NoError(t, err)
		req.Header = h
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		resp, err := v.client.Do(req)
		require.NoError(t, err)
		status, _, _ := v.read(resp)
		return status
	}
	require.Equal(t, http.StatusForbidden, send(http.Header{"Sec-Fetch-Site": {"cross-site"}}))
	require.Equal(t, http.StatusForbidden, send(http.Header{"Origin": {"https://evil.example"}}))
	_, err := log.Topic(t.Context(), "t")
	require.NoError(t, err)

	quiet := visit(t, "/", newConsole(t, log, console.ReadOnly()))
	for _, page := range []string{"", "topics", "topic?name=t", "records?topic=t", "cluster"} {
		require.NotContains(t, quiet.see(page), `method="post"`, page)
	}
	v.client, v.base = quiet.client, quiet.base
	require.Equal(t, http.StatusForbidden, send(http.Header{}))
	_, err = log.Topic(t.Context(), "t")
	require.NoError(t, err)

	require.Equal(t, http.StatusOK, func() int {
		s, _ := other.send("topic?name=t", "name", "t", "action", "delete", "confirm", "t")
		return s
	}())
}

// TestLarge checks that pages stay small with a 10 MiB record and a topic of many partitions.
func TestLarge(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "large", leat.TopicConfig{Partitions: 1, MaxMessageBytes: 12 << 20})
	require.NoError(t, err)
	value := bytes.Repeat([]byte(`{"a": 1}, `), 1<<20)
	value[0] = '['
	p, err := log.NewProducer(leat.WithBufferBytes(64 << 20))
	require.NoError(t, err)
	for range 3 {
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "large", Value: value})
		require.NoError(t, err)
	}
	makeTopic(t, log, "wide", 2000)
	store(t, log, "wide", 1999, "far away")
	v := visit(t, "/", newConsole(t, log))
	for _, page := range []string{"", "topics", "topic?name=wide", "topic?name=large", "records?topic=large", "record?topic=large&partition=0&offset=2", "record?topic=large&partition=0&offset=2&view=hex", "records?topic=wide"} {
		require.Less(t, len(v.see(page)), 200<<10, page)
	}
	require.Contains(t, v.see("records?topic=wide"), "far away")
	require.Contains(t, v.see("records?topic=wide&partition=1999"), "far away")
	_, last := v.find("topic=wide&text=far")
	require.Equal(t, 1, last.Found)
	_, body, _ := v.open("download?topic=large&partition=0&offset=1")
	require.Equal(t, len(value), len(body))
}

func TestClosed(t *testing.T) {
	log := leattest.New(t)
	c := newConsole(t, log)
	v := visit(t, "/", c)
	v.see("")
	require.NoError(t, c.Close())
	require.NoError(t, c.Close())
	status, _, _ := v.open("")
	require.Equal(t, http.StatusInternalServerError, status)
	_, err := console.New(nil)
	require.Error(t, err)
	_, err = console.Connect([]kgo.Opt{kgo.SeedBrokers()})
	require.Error(t, err)
}

func containsAll(s string, parts ...string) bool {
	for _, p := range parts {
		if !strings.Contains(s, p) {
			return false
		}
	}
	return true
}

func TestProduceFollowsTopicChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		v := visitInMemory(t, newConsole(t, log))
		produce := func(want string) {
			t.Helper()
			time.Sleep(time.Minute) // pages show the change
			_, body := v.send("records?topic=t", "topic", "t", "key", "alice")
			require.Contains(t, words(body), "The record was produced to "+want)
		}
		makeTopic(t, log, "t", 1)
		produce("partition 0 at offset 0")
		require.NoError(t, log.AddPartitions(t.Context(), "t", 7))
		produce("partition 1 at offset 0")
		produce("partition 1 at offset 1")
		require.NoError(t, log.DeleteTopic(t.Context(), "t"))
		makeTopic(t, log, "t", 1)
		produce("partition 0 at offset 0")
	})
}
