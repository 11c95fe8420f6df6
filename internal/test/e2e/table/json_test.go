package table

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/big"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

type (
	streams struct{ n int64 }
	appends struct{ text string }
	// reading declares the method that it would otherwise inherit.
	reading[T any] struct {
		time.Time
		Units T
	}
	// endpoint inherits AppendText, which JSON prefers to its own MarshalText.
	endpoint struct {
		netip.Addr
		Port int
	}
)

func (s streams) MarshalJSONTo(e *jsontext.Encoder) error { return e.WriteToken(jsontext.Int(s.n)) }
func (a appends) AppendText(b []byte) ([]byte, error)     { return append(b, a.text...), nil }
func (r reading[T]) MarshalJSON() ([]byte, error)         { return json.Marshal([]any{r.Time, r.Units}) }
func (e endpoint) MarshalText() ([]byte, error)           { return fmt.Append(nil, e.Addr, ":", e.Port), nil }

func jsonError[T any]() error { return encodeError(*new(T)) }

func encodeError[T any](v T) error { return fixture.OnlyError(leat.JSONCodec[T]().Encode(v)) }

func TestJSONCodecRejectsTypeWithOmittedFields(t *testing.T) {
	type hidden struct{ _ int }
	type node struct {
		sync.Mutex
		Next    *node
		Skipped hidden `json:"-"`
	}
	type customer struct{ ID int }
	type product struct{ ID int }
	type stamped struct {
		time.Time
		Units int
	}
	for name, err := range map[string]error{
		"struct":                   jsonError[hidden](),
		"pointer":                  jsonError[*hidden](),
		"slice":                    jsonError[[]hidden](),
		"map":                      jsonError[map[string][2]*hidden](),
		"field":                    jsonError[struct{ Total hidden }](),
		"embedded":                 jsonError[struct{ hidden }](),
		"method of a pointer only": jsonError[big.Int](),
		"inherited method":         jsonError[stamped](),
		"inherited twice":          jsonError[*struct{ stamped }](),
		"inherited by a map's key": jsonError[map[stamped]int](),
		"inherited AppendText":     jsonError[endpoint](),
		"field of an embedded one": jsonError[struct{ M struct{ Total hidden } }](),
		"ambiguous": jsonError[struct {
			customer
			*product
		}](),
		"shadowed": jsonError[struct {
			customer
			Number int `json:"ID"`
		}](),
		"method that is not inherited": jsonError[struct {
			big.Int
			Units int
		}](),
	} {
		require.ErrorIs(t, err, leat.ErrInvalidConfig, name)
	}
	for name, err := range map[string]error{
		"set":                 jsonError[map[string]struct{}](),
		"encodes itself":      jsonError[time.Time](),
		"method of a pointer": jsonError[*big.Int](),
		"addressable":         jsonError[[]big.Int](),
		"recursive":           jsonError[*node](),
		"promoted field":      jsonError[struct{ customer }](),
		"interface":           jsonError[any](),
		"MarshalJSONTo":       jsonError[streams](),
		"AppendText":          jsonError[map[appends]appends](),
		"only a time":         jsonError[struct{ time.Time }](),
		"declared method":     jsonError[*reading[int]](),
		"named embedded field": jsonError[struct {
			customer
			product `json:"product"`
		}](),
	} {
		require.NoError(t, err, name)
	}
}

type (
	// Each of these decodes only itself, also if a struct embeds it.
	readsJSON   struct{ Version int }
	readsStream struct{ Version int }
	readsText   struct{ Version int }
	// ledger declares the method that it would otherwise inherit.
	ledger struct {
		readsJSON
		Balance int
	}
)

func (*readsJSON) UnmarshalJSON([]byte) error                    { return nil }
func (*readsStream) UnmarshalJSONFrom(d *jsontext.Decoder) error { return d.SkipValue() }
func (*readsText) UnmarshalText([]byte) error                    { return nil }
func (*ledger) UnmarshalJSON([]byte) error                       { return nil }

func decodeError[T any](text string) error {
	return fixture.OnlyError(leat.JSONCodec[T]().Decode([]byte(text)))
}

func TestJSONCodecDoesNotDecodeWithInheritedUnmarshaler(t *testing.T) {
	type inherits struct {
		readsJSON
		Balance int
	}
	for name, err := range map[string]error{
		"UnmarshalJSON":   decodeError[inherits](`{"Balance":1}`),
		"inherited twice": decodeError[[]struct{ *inherits }](`[{"Balance":1}]`),
		"UnmarshalJSONFrom": decodeError[struct {
			readsStream
			Balance int
		}](`{"Balance":1}`),
		"UnmarshalText": decodeError[struct {
			readsText
			Balance int
		}](`"1"`),
	} {
		require.ErrorContains(t, err, "field Balance", name)
	}
	require.NoError(t, decodeError[ledger](`{}`), "declared method")
	require.NoError(t, decodeError[struct{ readsJSON }](`{}`), "no other field")
	require.NoError(t, jsonError[inherits](), "encoding loses nothing")
}

func TestJSONCodecRejectsValueThatItWouldAlter(t *testing.T) {
	const latin1 = "M\xfcller"
	declined := errors.New("card declined")
	for name, err := range map[string]error{
		"string":          encodeError(latin1),
		"map key":         encodeError(map[string]int{latin1: 1}),
		"text":            encodeError(appends{latin1}),
		"raw":             encodeError(json.RawMessage(`"` + latin1 + `"`)),
		"stored string":   fixture.OnlyError(leat.JSONCodec[string]().Decode([]byte(`"` + latin1 + `"`))),
		"error in a map":  encodeError(map[string]any{"list": []any{1, declined}}),
		"error field":     encodeError(&struct{ Err error }{declined}),
		"nested in a map": encodeError([]struct{ M map[string]any }{{map[string]any{"e": endpoint{}}}}),
		"in a typed map":  encodeError(map[int]any{1: declined}),
	} {
		require.Error(t, err, name)
	}
	require.NoError(t, fixture.OnlyError(leat.JSONCodec[json.RawMessage]().Decode([]byte(`"`+latin1+`"`))), "which is not altered")
}

func TestJSONCodecWritesTheBytesOfEncodingJSON(t *testing.T) {
	type value struct {
		*route
		Text     string
		Nil      []int
		Array    [2]byte
		Duration time.Duration
		Empty    int `json:",omitempty"`
		Quoted   int `json:"q,string"`
		Any      any
	}
	v := value{Text: "<&>\u2028\ufffd\b é", Any: map[string]any{"b": 1e21, "a": time.Unix(1, 0).UTC(), "c": (*int)(nil)}}
	want, err := json.Marshal(v)
	require.NoError(t, err)
	got, err := leat.JSONCodec[value]().Encode(v)
	require.NoError(t, err)
	require.Equal(t, string(want), string(got))
}

func TestJSONCodecKeepsIntegersInInterfaces(t *testing.T) {
	type named any
	one, err := leat.JSONCodec[[]named]().Decode([]byte(`[1152921504606846977]`))
	require.NoError(t, err)
	require.Equal(t, []named{int64(1<<60 + 1)}, one)

	codec := leat.JSONCodec[struct{ Values []any }]()
	const text = `{"Values":[7,1.5,1e+21,9007199254740991,-9007199254740993,18446744073709551615,{"n":18446744073709551617}]}`
	got, err := codec.Decode([]byte(text))
	require.NoError(t, err)
	require.Equal(t, []any{7.0, 1.5, 1e21, float64(1<<53 - 1), int64(-1<<53 - 1), uint64(math.MaxUint64),
		map[string]any{"n": json.Number("18446744073709551617")}}, got.Values)
	again, err := codec.Encode(got)
	require.NoError(t, err)
	require.Equal(t, text, string(again))
}

type account struct {
	Balance int
	Cards   []struct{ Number string } `json:",omitempty"`
}

// convertedAccount reads the member Cents as its balance.
type convertedAccount account

func (a *convertedAccount) UnmarshalJSON(b []byte) error {
	var stored struct{ Balance, Cents int }
	err := json.Unmarshal(b, &stored)
	a.Balance = stored.Balance + stored.Cents
	return err
}

// writeBack stores a row, and then reads and writes it with a codec in one transaction.
func writeBack[V any](t *testing.T, l *leat.Log, values leat.Codec[V], stored string) error {
	table, err := leat.OpenTable(t.Context(), l, "numbers", leat.StringCodec(), values, leat.TopicConfig{})
	require.NoError(t, err)
	putRaw(t, l, "ada", stored)
	return l.Update(t.Context(), func(tx *leat.Tx) error {
		v, _, err := table.GetTx(tx, "ada")
		require.NoError(t, err)
		return table.PutTx(tx, "ada", v)
	})
}

func TestWriteBackRejectsOnlyIgnoredNonZeroMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, plain := fixture.New(t), leat.JSONCodec[account]()
		for stored, member := range map[string]string{
			`{"Cents":50000}`:                                      "Cents",
			`{"A":0,"Balance":1,"Blocked":true}`:                   "Blocked",
			`{"cards":[{"Number":"1"},{"Number":"2","PIN":1234}]}`: "PIN",
			`{"Address":{"City":"Oslo"}}`:                          "Address",
			`{"Roles":{"admin":{}}}`:                               "Roles",
			`{"Scores":[0]}`:                                       "Scores",
			`{"balance": 1}`:                                       "",
			`{"A":0,"B":"","C":null,"D":[],"E":{"F":false},"G":"0001-01-01T00:00:00Z"}`: "",
		} {
			for _, codec := range []leat.Codec[account]{plain, leat.NewCodec(plain.Encode, plain.Decode)} {
				err := writeBack(t, l, codec, stored)
				if member == "" {
					require.NoError(t, err, stored)
					continue
				}
				require.ErrorIs(t, err, leat.ErrInvalidRecord, stored)
				require.ErrorContains(t, err, fmt.Sprintf("the member %q, which table.account lacks", member))
			}
		}
		require.NoError(t, writeBack(t, l, leat.JSONCodec[convertedAccount](), `{"Cents":5}`))
		require.ErrorContains(t, writeBack(t, l, leat.JSONCodec[convertedAccount](), `{"Cents":5,"Blocked":true}`), "Blocked")
		require.NoError(t, writeBack(t, l, leat.JSONCodec[map[string]any](), `{"Cents": 5}`))

		type open struct {
			Balance int
			Other   jsontext.Value `json:",embed"`
		}
		require.NoError(t, writeBack(t, l, leat.JSONCodec[open](), `{"Cents":5}`))
		values := fixture.CommittedValues(t, l, "numbers")
		require.Equal(t, `{"Balance":0,"Cents":5}`, values[len(values)-1])
	})
}

func TestWriteBackAcceptsDeclaredMemberThatIsOmitted(t *testing.T) {
	type line struct {
		Coupon [2]int `json:",omitzero"`
		Units  int    `json:",string,omitempty"`
	}
	type order struct {
		Total *big.Int // decodes itself, so the members of every row are examined
		Lines map[string][]*line
		Gift  line `json:",omitzero"`
	}
	synctest.Test(t, func(t *testing.T) {
		l, codec := fixture.New(t), leat.JSONCodec[order]()
		require.NoError(t, writeBack(t, l, codec, `{"Lines":{"a":[{"coupon":[0,0],"Units":"0"}]},"Gift":{"Units":"0"}}`))
		require.ErrorContains(t, writeBack(t, l, codec, `{"Gift":{"Note":"hello"}}`), `the member "Note"`)
		require.ErrorContains(t, writeBack(t, l, codec, `{"Units":"1"}`), `the member "Units"`, "declared at another place")
	})
}

func TestWriteBackToleratesCodecThatNeedsItsOwnBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.New(t)
		var foreign []string
		accepting := func(stored string) leat.Codec[int] {
			encode := func(int) ([]byte, error) { return []byte("{}"), nil }
			return leat.NewCodec(encode, func(b []byte) (int, error) {
				if string(b) != stored {
					foreign = append(foreign, string(b))
					panic("unexpected input")
				}
				return 0, nil
			})
		}
		for _, stored := range []string{"{\x01\x02", "[1,"} {
			require.NoError(t, writeBack(t, l, accepting(stored), stored))
		}
		require.Empty(t, foreign, "a value that is not JSON is never altered")
		for _, stored := range []string{`{"Key":1}`, `{"Key": 1}`} {
			require.NoError(t, writeBack(t, l, accepting(stored), stored))
		}
	})
}

func TestWriteBackIsCheckedOnEveryPath(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx, l := t.Context(), nodes[0]
		table, err := leat.OpenTable(ctx, l, "numbers", leat.StringCodec(), leat.JSONCodec[account](), leat.TopicConfig{RowTTL: leat.Forever})
		require.NoError(t, err)
		index := leat.NewIndex(table, "balance", leat.IntCodec[int](), func(_ string, a account) []int { return []int{a.Balance} })
		putRaw(t, l, "ada", `{"Cents":50000}`)
		get := func(tx *leat.Tx) error { return lastError(table.GetTx(tx, "ada")) }
		put := func(tx *leat.Tx) error { return table.PutTx(tx, "ada", account{Balance: 100}) }
		remove := func(tx *leat.Tx) error { return table.DeleteTx(tx, "ada") }
		seen, _, err := table.GetRecord(ctx, "ada")
		require.NoError(t, err)
		putBytes := func(value string) func(*leat.Tx) error {
			return func(tx *leat.Tx) error { return tx.Put(table.Untyped(), []byte("ada"), []byte(value)) }
		}
		update := func(read, write func(*leat.Tx) error) error {
			return l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(read(tx), write(tx)) })
		}
		for name, err := range map[string]error{
			"GetTx":        update(get, put),
			"GetManyTx":    update(func(tx *leat.Tx) error { return lastError(table.GetManyTx(tx, "ada")) }, put),
			"GetRecordTx":  update(func(tx *leat.Tx) error { return lastError(table.GetRecordTx(tx, "ada")) }, put),
			"ScanTx":       update(func(tx *leat.Tx) error { return scanPastErrors(table.All().ScanTx(tx)) }, put),
			"index":        update(func(tx *leat.Tx) error { return scanPastErrors(index.All().ScanTx(tx)) }, put),
			"PutWithTTLTx": update(get, func(tx *leat.Tx) error { return table.PutWithTTLTx(tx, "ada", account{}, time.Hour) }),
			"ProduceTx":    update(get, func(tx *leat.Tx) error { return table.Topic().ProduceTx(tx, "ada", account{}) }),
			"ExpectRowTx":  update(func(tx *leat.Tx) error { return table.ExpectRowTx(tx, "ada", seen.Offset) }, put),
			"DeleteTx":     update(get, func(tx *leat.Tx) error { return errors.Join(remove(tx), put(tx)) }),
			"Put":          update(get, putBytes(`{"Balance":100}`)),
			"Process": table.Topic().Process(ctx, "g", func(tx *leat.Tx, _ leat.TypedRecord[string, account]) error {
				return errors.Join(get(tx), put(tx))
			}),
		} {
			require.ErrorContains(t, err, `the member "Cents"`, name)
		}
		require.NoError(t, update(get, func(tx *leat.Tx) error { return table.PutTx(tx, "bob", account{}) }), "another row")
		require.NoError(t, update(get, putBytes(`{"Cents":50100}`)), "a value that has the member")
		require.NoError(t, update(get, remove), "a deletion")
		putRaw(t, l, "ada", `{"Cents":50000}`)
		require.NoError(t, update(put, func(tx *leat.Tx) error { return errors.Join(get(tx), put(tx)) }), "a read of the new value")
		putRaw(t, l, "ada", `{"Cents":50000}`)
		require.NoError(t, l.Update(ctx, put), "a write without a read")
	})
}

func TestScannedJSONKeyLeadsToItsRow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, l := t.Context(), fixture.New(t)
		table, err := leat.OpenTable(ctx, l, "t", leat.JSONCodec[string](), leat.StringCodec(), leat.TopicConfig{Partitions: 3})
		require.NoError(t, err)
		store := func(key string) {
			require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return tx.Put(table.Untyped(), []byte(key), []byte(key)) }))
		}
		page := func() []leat.TableRow[string, string] {
			rows, err := table.All().Page(ctx, 10)
			require.NoError(t, err)
			return rows
		}
		for _, key := range []string{`"M\ufffdller"`, `"M\ufffd"`, `"M\\ufffd\ufffd"`, "\"\ufffd\\ufffd\ufffd\""} { // as Go 1.26 wrote invalid UTF-8
			store(key)
		}
		for _, row := range page() {
			value, _, err := table.Get(ctx, row.Key)
			require.NoError(t, err)
			require.Equal(t, row.Value, value)
			require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
				return errors.Join(table.ExpectRowTx(tx, row.Key, row.Offset), table.PutTx(tx, row.Key, "put"))
			}))
			require.NoError(t, table.PutAll(ctx, maps.All(map[string]string{row.Key: "replaced"})))
			values, _, err := table.GetMany(ctx, row.Key)
			require.NoError(t, err)
			require.Equal(t, []string{"replaced"}, values)
		}
		rows := page()
		require.Len(t, rows, 4)
		store("\"M\ufffdller\"") // a second spelling
		for _, row := range rows {
			require.NoError(t, table.Delete(ctx, row.Key))
		}
		require.Empty(t, page())

		store(`"<"`) // JSONCodec escapes this character
		index := leat.NewIndex(table, "value", leat.StringCodec(), func(_, value string) []string { return []string{value} })
		for _, err := range []error{scanPastErrors(table.All().Scan(ctx)), scanPastErrors(index.All().Scan(ctx))} {
			undecodable, ok := errors.AsType[*leat.DecodeError](err)
			require.True(t, ok, err)
			require.Equal(t, `"<"`, undecodable.Key)
		}
	})
}
