package console_test

import (
	"html"
	"net/http"
	"net/url"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestPagesShowControlCharacters(t *testing.T) {
	const name, shown = "a\x1b[2J\nb\r\t\u202e\u0085c", `a\x1b[2J\x0ab\x0d\x09\u{202e}\u{85}c`
	escaped := url.QueryEscape(name)
	log := leattest.New(t)
	makeTopic(t, log, "-h", 1)
	require.Contains(t, request{page: "records?topic=-h"}.to(t, newConsole(t, log)).Body.String(), "| leat produce -- -h<")
	store(t, log, "-h", 0, "v", "w")
	require.NoError(t, log.SetGroupOffsets(t.Context(), name, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "-h"}: {Offset: 1}}))
	member, err := log.JoinGroup(t.Context(), "working", []string{"-h"}, leat.WithClientID(name))
	require.NoError(t, err)
	_, err = member.Poll(t.Context(), 1)
	require.NoError(t, err)
	defer member.Close()
	c := newConsole(t, log)
	for _, r := range []request{{"quotas", "client=" + escaped + "&producer_byte_rate=1"}, {"rights", "user=ada&operation=read&kind=group&name=" + escaped}} {
		require.Equal(t, http.StatusSeeOther, r.to(t, c).Code, r)
	}
	for _, r := range []request{
		{page: ""}, {page: "groups"}, {page: "group?name=" + escaped}, {page: "group?name=working"}, {page: "topic?name=-h"}, {page: "quotas"},
		{page: "rights"}, {page: "users?set=" + escaped}, {page: "users?did=set&name=" + escaped}, {page: "topics?deleted=" + escaped},
		{"group", "action=preview&to=oldest&name=" + escaped}, {"group", "action=delete&confirm=no&name=" + escaped},
	} {
		page := r.to(t, c).Body.String()
		require.Contains(t, page, shown, r)
		require.NotRegexp(t, `[\x00-\x09\x0b-\x1f\x{85}\x{202e}]|\[2J\n`, page, r)
	}

	// Forms have the escaped names, and still reach the objects.
	submit := func(page, form string) {
		forms := regexp.MustCompile(`<form method="post" action="([^"]*)"`).FindAllStringSubmatch(request{page: page}.to(t, c).Body.String(), -1)
		action := forms[len(forms)-1] // the form that deletes
		require.Equal(t, http.StatusSeeOther, request{html.UnescapeString(action[1]), form}.to(t, c).Code, page)
	}
	submit("quotas", "action=delete&client="+url.QueryEscape(shown))
	require.Contains(t, request{page: "quotas"}.to(t, c).Body.String(), "No quotas")
	submit("group?name="+escaped, url.Values{"action": {"delete"}, "name": {shown}, "confirm": {shown}}.Encode())
	require.NotContains(t, request{page: "groups"}.to(t, c).Body.String(), shown)
}
