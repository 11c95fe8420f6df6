package console_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// statusAt returns the status of a request for a host name that arrives at an IP address.
func statusAt(t *testing.T, c *console.Console, ip, host string) int {
	ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.ParseIP(ip), Port: 8080})
	w := httptest.NewRecorder()
	c.ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/topics", nil))
	return w.Code
}

func TestHostNameOnLoopback(t *testing.T) {
	c := newConsole(t, leattest.New(t))
	require.Equal(t, http.StatusMisdirectedRequest, statusAt(t, c, "127.0.0.1", "other.example:8080"))
	for _, host := range []string{"localhost:8080", "127.0.0.1", "[::1]:8080"} {
		require.Equal(t, http.StatusOK, statusAt(t, c, "127.0.0.1", host), host)
	}
}

func TestConsoleWithoutLoginServesOnlyLoopback(t *testing.T) {
	log, open := leattest.New(t), console.Login(leat.WithKafkaNoAuthentication())
	brokers := []kgo.Opt{kgo.SeedBrokers(leattest.ServeKafka(t, log))}
	connect := func(opts ...console.Option) *console.Console {
		c, err := console.Connect(brokers, opts...)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, c.Close()) })
		return c
	}
	for _, ip := range []string{"192.0.2.10", "2001:db8::1"} {
		require.Equal(t, http.StatusForbidden, statusAt(t, newConsole(t, log), ip, "shop.example"))
		require.Equal(t, http.StatusForbidden, statusAt(t, newConsole(t, log, console.ReadOnly()), ip, "localhost"))
		require.Equal(t, http.StatusForbidden, statusAt(t, connect(), ip, "shop.example"))
	}
	require.Equal(t, http.StatusOK, statusAt(t, newConsole(t, log, open), "192.0.2.10", "shop.example"))
	require.Equal(t, http.StatusOK, statusAt(t, connect(open), "192.0.2.10", "shop.example"))
}

func TestSecuredLogNeedsLogin(t *testing.T) {
	log := leattest.New(t)
	plain, waived := newConsole(t, log), newConsole(t, log, console.Login(leat.WithKafkaNoAuthentication()))
	require.Equal(t, http.StatusOK, statusAt(t, plain, "127.0.0.1", "localhost"))

	leattest.ServeKafka(t, log, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	for required, changed := log.RequiresAuthentication(); !required; required, changed = log.RequiresAuthentication() {
		<-changed
	}
	require.Equal(t, http.StatusForbidden, statusAt(t, plain, "127.0.0.1", "localhost"))
	require.Equal(t, http.StatusOK, statusAt(t, waived, "127.0.0.1", "localhost"))
	required, _ := log.RequiresAuthentication()
	require.True(t, required, "the console has withdrawn the requirement")
}
