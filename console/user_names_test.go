package console_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

var rootOnly = leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}

func TestUsersWithAnyTextLogIn(t *testing.T) {
	c := newConsole(t, leattest.New(t), console.WithSharedTemplates(), console.Login(leat.WithKafkaAccess(rootOnly)))
	root := visit(t, "/", c)
	root.send("login", "user", "root", "password", "r00t")
	for name, password := range map[string]string{"jürgen": "pässwort", "山田 太郎": " with spaces ", "CN=a,O=b=2C": "x=1,y=2"} {
		_, body := root.send("users", "action", "set", "name", name, "password", password, "again", password)
		require.Contains(t, words(body), name+" can log in")
		status, _ := visit(t, "/", c).send("login", "user", name, "password", password)
		require.Equal(t, http.StatusOK, status, name)
		_, body = root.send("users", "action", "delete", "name", name)
		require.Contains(t, words(body), name+" was deleted")
	}
	for _, password := range []string{"gr\xf6\xdfe", "a\x00b", "two\nlines"} {
		status, body := root.send("users", "action", "set", "name", "ada", "password", password, "again", password)
		require.Equal(t, http.StatusBadRequest, status)
		require.Contains(t, words(body), "must be one line of UTF-8 text")
	}
}

// Other tools keep the spaces around a name, which the console's forms drop.
func TestUserWithSpacesIsNotItsNamesake(t *testing.T) {
	log := leattest.New(t)
	client := kafkatest.Client(t, leattest.ServeKafka(t, log))
	require.NoError(t, accessadmin.SetPassword(t.Context(), client, "ada ", "secret"))
	requireOnly := func(name string) {
		t.Helper()
		users, err := accessadmin.Users(t.Context(), client)
		require.NoError(t, err)
		require.Len(t, users, 1)
		require.Equal(t, name, users[0].Name)
	}
	v := visit(t, "/", newConsole(t, log, console.WithSharedTemplates()))
	v.send("users", "action", "set", "name", "ada ", "password", "new", "again", "new")
	requireOnly("ada ")
	v.send("users", "action", "set", "name", " ada", "password", "new", "again", "new")
	v.send("users", "action", "delete", "name", "ada ")
	requireOnly("ada")
}
