package console_test

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

var (
	formPattern    = regexp.MustCompile(`(?s)(<details[^>]*>\s*<summary>[^<]*</summary>\s*)?<form.*?</form>`)
	controlPattern = regexp.MustCompile(`(?s)<input[^>]*>|<textarea.*?</textarea>|<select.*?</select>`)
	namePattern    = regexp.MustCompile(` name="([^"]*)"`)
	valuePattern   = regexp.MustCompile(`(?s)^<input[^>]* value="([^"]*)"|^<textarea[^>]*>\n(.*)</textarea>|<option value="([^"]*)" selected|<option selected>([^<]*)`)
	faultPattern   = regexp.MustCompile(`id="form-error" role="alert">[^<]+</span><\w+[^>]* name="([^"]*)"[^>]* aria-invalid="true" aria-describedby="form-error" autofocus`)
)

// inputOf returns the values of a form's controls, except for the lists without a selected option.
func inputOf(form string) url.Values {
	input := make(url.Values)
	for _, control := range controlPattern.FindAllString(form, -1) {
		if v := valuePattern.FindStringSubmatch(control); v != nil && strings.Contains(control, "checkbox") == strings.Contains(control, " checked") {
			input.Set(namePattern.FindStringSubmatch(control)[1], html.UnescapeString(strings.Join(v[1:], "")))
		}
	}
	return input
}

// failedForm returns the input of the form that shows an error, and the field that has the error.
func failedForm(t *testing.T, page string) (input url.Values, field string) {
	t.Helper()
	require.Equal(t, 1, strings.Count(page, `id="form-error"`), words(page))
	for _, m := range formPattern.FindAllStringSubmatch(page, -1) {
		if !strings.Contains(m[0], `id="form-error"`) {
			continue
		}
		if m[1] != "" {
			require.Contains(t, m[1], " open>")
		}
		input = inputOf(m[0])
		if at := faultPattern.FindStringSubmatch(m[0]); at != nil {
			field = at[1]
		}
	}
	return input, field
}

func TestUnchangedFormChangesNothing(t *testing.T) {
	log, ctx := leattest.New(t), t.Context()
	makeTopic(t, log, "t", 1)
	for i, record := range [][2][]byte{{nil, nil}, {{}, {}}, {nil, {}}, {[]byte(" k"), []byte(`"<v>" `)}} {
		s := leat.Schedule{Name: fmt.Sprint(" s", i), Cron: " 0  9 * * 5L", TimeZone: "UTC", Topic: "t", Key: record[0], Value: record[1]}
		if i%2 == 1 {
			s.Cron, s.TimeZone, s.Every, s.CatchUp = "", "", 1000*time.Hour+time.Millisecond, true
		}
		require.NoError(t, log.SetSchedule(ctx, s))
	}
	client := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, SuperUsers: []string{"ANONYMOUS"}}))))
	for _, acl := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics("t").Allow("User:ada").Operations(kadm.OpRead, kadm.OpAll).ResourcePatternType(kadm.ACLPatternLiteral),
		kadm.NewACLs().Groups(" a b").Deny("User:CN=bob, O=x").DenyHosts("192.0.2.1").Operations(kadm.OpDescribe).ResourcePatternType(kadm.ACLPatternPrefixed),
		kadm.NewACLs().Clusters().Allow("User:*", "Group:ops").Operations(kadm.OpIdempotentWrite).ResourcePatternType(kadm.ACLPatternLiteral),
	} {
		created, err := client.CreateACLs(ctx, acl)
		require.NoError(t, err)
		require.NoError(t, created[0].Err)
	}
	for _, name := range []*string{nil, new("ada"), new(" bob "), new("a\tb")} {
		altered, err := client.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{Entity: kadm.ClientQuotaEntity{{Type: "user", Name: name}},
			Ops: []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: 1_234_567_891}, {Key: "request_percentage", Value: 12.345}}}})
		require.NoError(t, err)
		require.NoError(t, altered[0].Err)
	}
	state := func() (all []any) {
		schedules, err := log.Schedules(ctx)
		require.NoError(t, err)
		for _, s := range schedules {
			all = append(all, s.Schedule)
		}
		quotas, err := client.DescribeClientQuotas(ctx, false, nil)
		require.NoError(t, err)
		acls, err := client.DescribeACLs(ctx, kadm.NewACLs().AnyResource().Allow().AllowHosts().Deny().DenyHosts().Operations().ResourcePatternType(kadm.ACLPatternAny))
		require.NoError(t, err)
		return append(all, quotas, acls)
	}

	v, before := visit(t, "/", newConsole(t, log, console.WithSharedTemplates(), console.Login(leat.WithKafkaNoAuthentication()))), state()
	for list, n := range map[string]int{"schedules": 4, "rights": 5, "quotas": 4} {
		links := regexp.MustCompile(`href="([^"]*)#\w+"[^>]*>Change<`).FindAllStringSubmatch(v.see(list), -1)
		require.Len(t, links, n, list)
		for _, link := range links {
			form := regexp.MustCompile(`(?s) open><summary>Change.*?<form method="post" action="([^"]*)".*?</form>`).FindStringSubmatch(v.see(html.UnescapeString(link[1])))
			require.NotNil(t, form, link[1])
			status, body := v.post(html.UnescapeString(form[1]), inputOf(form[0]))
			if list != "schedules" {
				status, body = v.agree(list, body)
			}
			require.Equal(t, http.StatusOK, status, words(body))
			require.Equal(t, before, state(), link[1])
		}
	}
}

func TestFormErrorsKeepInput(t *testing.T) {
	log := leattest.New(t)
	makeTopic(t, log, "t", 2)
	_, err := log.CreateTopic(t.Context(), "small", leat.TopicConfig{Partitions: 1, MaxMessageBytes: 70})
	require.NoError(t, err)
	require.NoError(t, log.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}, {Topic: "small"}: {}}))
	c := newConsole(t, log, console.WithSharedTemplates())
	require.Equal(t, http.StatusSeeOther, request{"topic", "name=t&action=set&setting=cleanup.policy&value=compact"}.to(t, c).Code)
	text := url.QueryEscape("\"><b>x</b></textarea>\u200d\t&amp;")
	rule := url.QueryEscape(`["ada","read","topic:t","*",false,false]`)
	for _, tt := range []struct {
		request
		status int
		field  string
	}{
		{request{"topics", "name=t&partitions=3"}, 400, "name"},
		{request{"topics", "name=" + text}, 400, "name"},
		{request{"topics", "name=new&partitions=0"}, 400, "partitions"},
		{request{"topic", "name=t&action=set&setting=retention.bytes&value=" + text}, 400, "value"},
		{request{"topic", "name=t&action=partitions&partitions=1"}, 400, "partitions"},
		{request{"topic", "name=t&action=delete&confirm=" + text}, 400, "confirm"},
		{request{"records", "topic=t&partition=1&tombstone=1&headers=h&key=" + text + "&value=%0A" + text}, 400, "headers"},
		{request{"records", "topic=t&partition=2&value=v"}, 400, "partition"},
		{request{"records", "topic=t&value=v"}, 400, "key"},
		{request{"records", "topic=small&value=" + text}, 413, "value"},
		{request{page: "records?topic=t&from=time&time=soon&text=a"}, 400, "time"},
		{request{page: "records?topic=t&from=offset&offset=-1&where=key"}, 400, "offset"},
		{request{page: "records?topic=t&partition=9"}, 400, "partition"},
		{request{"group", "name=g&action=preview&topic=t&to=shift&number=x"}, 400, "number"},
		{request{"group", "name=g&action=preview&to=time&time=" + text}, 400, "time"},
		{request{"group", "name=g&action=delete&confirm=h"}, 400, "confirm"},
		{request{"users", "action=set&name=ada&password=hush1&again=hush2"}, 400, "again"},
		{request{"users", "action=delete&name=" + text}, 404, "name"},
		{request{"rights", "user=&operation=write&kind=group&name=g&deny=1"}, 400, "user"},
		{request{"rights", "user=ada&operation=all&kind=topic&name=a*b"}, 400, "name"},
		{request{"rights", "rule=" + rule + "&user=bob&operation=write&kind=cluster&from=here"}, 400, "from"},
		{request{page: "rights?user=ada&do=write&kind=group&name=a*"}, 400, "name"},
		{request{"quotas", "producer_byte_rate=1"}, 400, "user"},
		{request{"quotas", "user=ada&had=request_percentage&producer_byte_rate=1MiB&consumer_byte_rate=much"}, 400, "consumer_byte_rate"},
		{request{"quotas", "user=ada&address=127.0.0.9&producer_byte_rate=1"}, 400, ""},
	} {
		t.Run(tt.String(), func(t *testing.T) {
			w := tt.to(t, c)
			page := w.Body.String()
			assert.Equal(t, tt.status, w.Code)
			assert.NotRegexp(t, `<b>x|hush|data-every|data-stream|class="answer"`, page)
			input, field := failedForm(t, page)
			assert.Equal(t, tt.field, field)
			_, query, _ := strings.Cut(tt.page, "?")
			sent, err := url.ParseQuery(query + tt.form)
			require.NoError(t, err)
			for name := range sent {
				if name != "password" && name != "again" {
					assert.Equal(t, sent.Get(name), input.Get(name), name)
				}
			}
		})
	}

	// A prefilled name stays escaped, and the form's address still has the exact one.
	page := request{"users?name=a%0Ab", `action=set&name=a\x0ab&password=p`}.to(t, c).Body.String()
	input, _ := failedForm(t, page)
	require.Equal(t, `a\x0ab`, input.Get("name"))
	require.Contains(t, page, `action="users?name=a%0Ab"`)

	// Without its page, the input is listed.
	w := request{"records", "topic=gone&value=%3Cb%3Edraft&password=hush"}.to(t, c)
	require.Equal(t, http.StatusNotFound, w.Code)
	require.Contains(t, w.Body.String(), "&lt;b&gt;draft</textarea>")
	require.NotContains(t, w.Body.String(), "hush")
}
