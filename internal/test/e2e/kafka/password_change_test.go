package kafka

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// Setting the same password again disconnects no client, with any tool and mechanism. A new
// password disconnects clients whenever the broker can detect the change.
func TestPasswordChangeAndSessions(t *testing.T) {
	addr, open := served(t, access.Policy{})
	admin := kafkatest.Client(t, open)
	withNewSalt := func(user, password string) {
		storeUser(t, open, user, password, kadm.ScramSha512)
		storeUser(t, open, user, password, kadm.ScramSha256)
	}
	withLeat := func(user, password string) {
		require.NoError(t, accessadmin.SetPassword(t.Context(), admin, user, password))
	}
	enter := func(mechanism, user string) connection {
		c := dial(t, addr)
		require.Zero(t, c.handshake(1, mechanism).ErrorCode)
		if mechanism == sasl.Plain {
			require.Zero(t, c.sendAuth("\x00"+user+"\x00secret").ErrorCode)
			return c
		}
		client, err := kafkatest.NewSCRAM(mechanism, user, "secret")
		require.NoError(t, err)
		message, done, err := client.Next(nil)
		for !done && err == nil {
			message, done, err = client.Next(c.sendAuth(string(message)).SASLAuthBytes)
		}
		require.NoError(t, err)
		return c
	}
	// settle returns when the broker has acted on all changes so far: it handles them in order.
	settle := func() {
		for range 2 {
			storeUser(t, open, "marker", "secret", kadm.ScramSha256)
			marker := enter(sasl.Plain, "marker")
			require.NoError(t, accessadmin.DeleteUser(t.Context(), admin, "marker"))
			marker.AwaitClosed()
		}
	}
	for i, tt := range []struct {
		name                 string
		change               func(user string)
		plainEnds, scramEnds bool
	}{
		{"same password, new salt", func(u string) { withNewSalt(u, "secret") }, false, false},
		{"same password by leat", func(u string) { withLeat(u, "secret") }, false, false},
		{"other password by leat", func(u string) { withLeat(u, "other") }, true, true},
		{"new salt, then other password by leat", func(u string) { withNewSalt(u, "secret"); withLeat(u, "other") }, true, true},
		{"other password, new salt", func(u string) { withNewSalt(u, "other") }, true, false},
		{"deleted and created", func(u string) {
			require.NoError(t, accessadmin.DeleteUser(t.Context(), admin, u))
			withNewSalt(u, "secret")
		}, true, true},
	} {
		t.Log(tt.name)
		user := fmt.Sprint("user-", i)
		withNewSalt(user, "secret")
		sessions := make(map[string]connection)
		for _, mechanism := range []string{sasl.Plain, sasl.ScramSHA256, sasl.ScramSHA512} {
			sessions[mechanism] = enter(mechanism, user)
		}
		tt.change(user)
		settle()
		for mechanism, c := range sessions {
			if mechanism == sasl.Plain && tt.plainEnds || mechanism != sasl.Plain && tt.scramEnds {
				c.AwaitClosed()
			} else {
				require.NotEmpty(t, c.metadata().Brokers)
			}
		}
	}
}
