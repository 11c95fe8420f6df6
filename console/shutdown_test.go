package console_test

import (
	"context"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/leattest"
)

func TestShutdownEndsLiveViewsOfItsServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t)
		makeTopic(t, log, "t", 1)
		c := newConsole(t, log)
		for range 2 { // the console outlives a server
			servers := make(chan *http.Server, 1)
			v := visitInMemory(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				servers <- r.Context().Value(http.ServerContextKey).(*http.Server)
				c.ServeHTTP(w, r)
			}))
			live, err := v.client.Get(v.base + "find?topic=t&follow=1")
			require.NoError(t, err)
			defer live.Body.Close()
			store(t, log, "t", 0, "arrived")
			time.Sleep(time.Second)

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.NoError(t, (<-servers).Shutdown(ctx))
			body, err := io.ReadAll(live.Body)
			require.NoError(t, err)
			require.Contains(t, string(body), "arrived")
			require.Contains(t, string(body), "the server is shutting down")
		}
	})
}
