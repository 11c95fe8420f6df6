package access_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/accesstest"
	"github.com/leatlog/leat/raftmeta"
)

func TestUsers(t *testing.T) {
	t.Parallel()
	var store accesstest.Store
	book := access.NewBook(&store)
	require.Empty(t, book.Users())
	changed := book.Changed()
	one := access.Keys{Salt: []byte("salt"), Iterations: 4096, Stored: []byte("stored"), Server: []byte("server")}
	two := access.Keys{Salt: []byte("s,="), Iterations: 8192, Stored: []byte{0, 1}, Server: []byte{2}}
	set := func(name string, keys access.UserKeys) error {
		return book.AlterUser(t.Context(), name, func(access.UserKeys) (access.UserKeys, error) { return keys, nil })
	}
	require.NoError(t, set("alice", access.UserKeys{"A": one, "B": two}))
	<-changed
	require.NoError(t, set("a/b ü", access.UserKeys{"A": one}))
	require.Equal(t, map[string]access.UserKeys{"alice": {"A": one, "B": two}, "a/b ü": {"A": one}}, book.Users())

	rejected := errors.New("refused")
	require.ErrorIs(t, book.AlterUser(t.Context(), "alice", func(now access.UserKeys) (access.UserKeys, error) {
		require.Equal(t, access.UserKeys{"A": one, "B": two}, now)
		return nil, rejected
	}), rejected)
	require.NoError(t, set("alice", nil))
	require.Len(t, book.Users(), 1)
	require.Empty(t, store.Configured(raftmeta.Resource{Kind: raftmeta.ResourceUser, Name: "alice"}))

	for _, bad := range []string{"", "salt=c2FsdA==", "salt=c2FsdA==,stored_key=!,server_key=c2FsdA==,iterations=4096", "salt=c2FsdA==,stored_key=c2FsdA==,server_key=c2FsdA==,iterations=x"} {
		require.NoError(t, store.AlterConfigured(t.Context(), raftmeta.Resource{Kind: raftmeta.ResourceUser, Name: "bad"},
			func(map[string]string) (map[string]string, error) { return map[string]string{"A": bad}, nil }))
		require.Empty(t, book.Users()["bad"], bad)
	}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
		require.NotContains(t, fmt.Sprintf(verb, access.UserKeys{"A": one}), fmt.Sprintf(verb, []byte("stored")), "key material is not redacted")
	}
}

func TestSecret(t *testing.T) {
	t.Parallel()
	var store accesstest.Store
	book, other := access.NewBook(&store), access.NewBook(&store)
	require.Empty(t, book.Secret())
	require.NoError(t, book.MakeSecret(t.Context()))
	secret := book.Secret()
	require.Len(t, secret, 43)
	require.NoError(t, other.MakeSecret(t.Context()))
	require.Equal(t, secret, other.Secret())
}

func TestValidateUser(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"alice", "CN=alice,O=x", "ü", "a b", "User:x", strings.Repeat("a", 255)} {
		require.NoError(t, access.ValidateUser(name), name)
	}
	for _, name := range []string{"", "*", "ANONYMOUS", access.NodesUser, "a\x00", "a\nb", "\xff", strings.Repeat("a", 256)} {
		require.Error(t, access.ValidateUser(name), name)
	}
}
