package console_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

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
	require.Equal(t, http.StatusOK, statusAt(t, c, "10.0.0.1", "other.example:8080"))
	for _, host := range []string{"localhost:8080", "127.0.0.1", "[::1]:8080"} {
		require.Equal(t, http.StatusOK, statusAt(t, c, "127.0.0.1", host), host)
	}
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
