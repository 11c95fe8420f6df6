package tablerecipes

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestOrdersOfACustomer(t *testing.T) {
	require.NoError(t, ordersOfAnn(t.Context(), leattest.New(t)))
}

func TestUniqueValues(t *testing.T) {
	l := leattest.New(t)
	users, err := leat.OpenTable(t.Context(), l, "users", leat.StringCodec(), leat.JSONCodec[User](), leat.TopicConfig{})
	require.NoError(t, err)
	byEmail := leat.NewIndex(users, "email", leat.StringCodec(), func(_ string, u User) []string { return []string{u.Email} })
	try := func(id, email string) error {
		return l.Update(t.Context(), func(tx *leat.Tx) error { return register(tx, users, byEmail, id, User{email}) })
	}
	require.NoError(t, try("ann", "a@example.com"))
	require.NoError(t, try("ann", "a@example.com"))
	require.ErrorContains(t, try("bob", "a@example.com"), "is taken")
	require.NoError(t, try("ann", "b@example.com"))
	require.NoError(t, try("bob", "a@example.com"))
}

func TestIndexInASecondTable(t *testing.T) {
	l := leattest.New(t)
	invoices, err := leat.OpenTable(t.Context(), l, "invoices", leat.StringCodec(), leat.JSONCodec[Invoice](), leat.TopicConfig{})
	require.NoError(t, err)
	byCustomer, err := leat.OpenTable(t.Context(), l, "by-customer", leat.TupleCodec[Entry](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	for _, customer := range []string{"ann", "bob", "bob"} {
		require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return save(tx, invoices, byCustomer, "1", Invoice{customer}) }))
	}
	var entries []Entry
	for row, err := range byCustomer.All().Scan(t.Context()) {
		require.NoError(t, err)
		entries = append(entries, row.Key)
	}
	require.Equal(t, []Entry{{"bob", "1"}}, entries)
}
