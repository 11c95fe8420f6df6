package console_test

import (
	"context"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// limitedUser returns a visitor without ACLs, and a function that adds one such as "read topic:orders".
func limitedUser(t *testing.T, log *leat.Log) (_ *visitor, allow func(acl string)) {
	admin := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
	admin.send("users", "action", "set", "name", "lim", "password", "p", "again", "p")
	access := leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}})
	v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates(), console.Login(access)))
	v.send("login", "user", "lim", "password", "p")
	return v, func(acl string) {
		operation, resource, _ := strings.Cut(acl, " ")
		kind, name, _ := strings.Cut(resource, ":")
		status, body := admin.send("rights", "user", "lim", "operation", operation, "kind", kind, "name", name)
		require.Equal(t, http.StatusOK, status, words(body))
		time.Sleep(2 * time.Second) // the snapshot expires
	}
}

func TestDeniedDeadLettersAreNoOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, _ *visitor) {
		failJobs(t, log, "mailer", "mails", "full")
		v, allow := limitedUser(t, log)
		allow("read group:mailer")
		allow("read topic:mails")
		const denial = "may not describe the dead letter topic"
		for _, page := range []string{"", "queues"} {
			require.Contains(t, v.see(page), denial, page)
			require.NotContains(t, v.see(page), "nodes are running", page)
		}
		for _, page := range []string{"cluster", "topics", "groups"} {
			require.NotContains(t, v.see(page), denial, page)
		}
	})
}

func TestAggregatePageNamesEachMissingACL(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, _ *visitor) {
		fixture.OpenAggregates(t, log)
		v, allow := limitedUser(t, log)
		for _, acl := range []string{"describe topic:usage.v1", "read topic:usage.positions", "describe topic:calls", "describe group:usage.v1"} {
			status, body, _ := v.open("aggregate?name=usage.v1")
			require.Less(t, status, http.StatusInternalServerError, acl)
			require.Contains(t, words(body), "leat acl allow lim "+acl)
			allow(acl)
		}
		require.Contains(t, words(v.see("aggregate?name=usage.v1")), "running 1 0")
	})
}

func TestUnknownMembersAreNotShownAsNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newShopCluster(t)
		c := newConsole(t, nodes.Node(1), console.WithSharedTemplates())
		v := visitInMemory(t, c)
		require.NoError(t, c.PinSnapshot(t.Context()))
		require.Contains(t, words(v.see("group?name=billing")), "no members")
		nodes.Kill(2, 3)
		time.Sleep(20 * time.Second)
		text := words(v.see("group?name=billing"))
		require.Contains(t, text, "The members are unknown")
		require.Contains(t, text, "lag of an unknown number of records")
		require.NotContains(t, text, "no members")
		require.NotContains(t, text, "shard errors")
	})
}

// A node that does not respond makes each snapshot take seconds.
func TestWaitingPagesShareASlowSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := newShopCluster(t)
		c, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(nodes.ClientAddrs()...), kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
			if strings.HasPrefix(addr, "node3:") {
				conn, _ := net.Pipe()
				return conn, nil
			}
			return nodes.Dial(ctx, network, addr)
		})}, console.WithSharedTemplates())
		require.NoError(t, err)
		defer func() { require.NoError(t, c.Close()) }()
		var pages sync.WaitGroup
		for range 9 {
			pages.Go(func() { assert.Equal(t, http.StatusOK, request{page: "topics"}.to(t, c).Code) })
		}
		pages.Wait()
	})
}

func TestQuestionsAboutTheTablesOfAnAggregate(t *testing.T) {
	inBubble(t, func(t *testing.T, log *leat.Log, v *visitor) {
		fixture.OpenAggregates(t, leattest.Dial(t, log))
		remove := func(topic string) (int, string) {
			return v.submit("topic?name="+topic, "action", "delete", "name", topic, "confirm", topic)
		}
		refused := func(want string, status int, body string) {
			t.Helper()
			assert.Equal(t, http.StatusBadRequest, status, want)
			assert.Contains(t, words(body), want)
		}
		status, body := remove("usage.positions")
		refused("positions of aggregate usage", status, body)
		_, body = remove("usage.v1")
		assert.Contains(t, words(body), "table of aggregate usage, which builds it again from calls")

		assert.NotContains(t, v.see("records?topic=usage.v1"), `id="produce"`)
		status, body = v.post("records", v.fill("topics", "topic", "usage.v1", "key", "all", "tombstone", "1"))
		refused("belongs to an aggregate", status, body)

		require.NoError(t, fixture.Partition(t, log, "calls", 0).DeleteRecords(t.Context(), 1))
		time.Sleep(15 * time.Second) // the console looks again
		status, body = remove("usage.v1")
		refused("may be unable to rebuild", status, body)
	})
}

func TestDrainQuestionWarnsOfReplicasWithoutATarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := visitInMemory(t, newConsole(t, newShopCluster(t).Node(1), console.WithSharedTemplates()))
		_, question := v.submit("cluster", "node", "3", "action", "drain")
		require.Regexp(t, `No other node can take its replicas of orders.*until you add a node`, words(question))
	})
}
