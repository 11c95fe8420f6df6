package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/leattest"
)

func TestTableKeysByShape(t *testing.T) {
	type visit struct {
		User string
		At   time.Time
	}
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), leattest.New(t)
		raw, err := leat.OpenTable(ctx, log, "visits", leat.BytesCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 7})
		require.NoError(t, err)
		require.NoError(t, raw.Put(ctx, []byte("a"), ""), "before the table has a shape")
		visits, err := leat.OpenTable(ctx, log, "visits", leat.TupleCodec[visit](), leat.StringCodec(), leat.TopicConfig{Partitions: 7})
		require.NoError(t, err)
		run := inMemory(t, log)
		must := func(args ...string) string {
			got := run(append([]string{"table"}, args...)...)
			require.Equal(t, exitOK, got.status, got.stderr)
			return got.stdout
		}
		day := time.Date(2026, 1, 31, 0, 0, 0, 0, time.UTC)
		for _, user := range []string{"ann", "anna", "a,\x1b"} {
			must("put", "visits", fmt.Sprintf("%q,2026-01-31", user), "v")
			value, _, err := visits.Get(ctx, visit{user, day})
			require.NoError(t, err)
			require.Equal(t, "v", value, "the program finds the row")
		}
		require.Equal(t, exitUsage, run("table", "put", "visits", "0x62", "").status)

		const ann = "ann,2026-01-31T00:00:00Z"
		require.Equal(t, "0x61\t\n"+`"a,\x1b",2026-01-31T00:00:00Z`+"\tv\n", must("scan", "visits", "--to", "ann"))
		require.Equal(t, ann+"\tv\n", must("scan", "visits", "--prefix", "ann"))
		require.Equal(t, "a\t\n", must("scan", "visits", "-n", "1", "--key-encoding", "text"))
		require.Equal(t, "v\n", must("get", "visits", ann))
		line := must("get", "visits", ann, "--json")
		require.Contains(t, line, `"key_text":"`+ann+`","key":null,"key_base64":`)
		_, err = recordjson.Parse([]byte(line))
		require.NoError(t, err, "produce --input json reads the line")

		require.Equal(t, "deleted "+ann+" in visits\n", must("delete", "visits", ann))
		require.Equal(t, exitNoRow, run("table", "get", "visits", ann).status)
		got := run("table", "put", "visits", "ann", "v")
		require.Equal(t, exitUsage, got.status)
		require.Contains(t, got.stderr, `key "ann" must have the shape (User string, At time)`)
	})
}

func TestTablePutWithoutShape(t *testing.T) {
	t.Parallel()
	in, fail := leatOn(t, withRows(t).addr)
	for _, key := range []string{"", "accounts", "0x61"} {
		in("", "table", "put", "accounts", key, key)
		require.Equal(t, key+"\n", in("", "table", "get", "accounts", key))
	}
	require.Contains(t, in("", "table", "delete", "accounts", "", "--key-encoding", "base64", "--json"), `"offset"`)
	fail(exitNoRow, "table", "get", "accounts", "")
	require.Contains(t, fail(exitNoRow, "table", "delete", "accounts", "nobody"), `no row with the key "nobody"`)
	require.Contains(t, fail(exitFailed, "table", "delete", "orders", "61", "--key-encoding", "hex"), "the topic is not a table")
}

func TestTableScanBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, log := t.Context(), leattest.New(t)
		_, err := leat.OpenTable(ctx, log, "json", leat.JSONCodec[int](), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		_, err = leat.OpenTable(ctx, log, "floats", leat.FloatCodec[float64](), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		_, err = leat.OpenTable(ctx, log, "days", leat.TimeCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		_, err = leat.OpenTable(ctx, log, "names", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(t, err)
		run := inMemory(t, log)
		for _, key := range []string{"120", "19.99", "7.5"} {
			require.Equal(t, exitOK, run("table", "put", "floats", key, "v").status)
		}
		require.Equal(t, result{exitOK, "19.99\tv\n", ""}, run("table", "scan", "floats", "--from", "10", "--to", "20"))
		for args, want := range map[string]string{
			"json --from 10":              "need ordered keys",
			"json --to 20":                "need ordered keys",
			"json --reverse":              "need ordered keys",
			"names --prefix ann --from b": "must start with --prefix",
			"names --prefix ann --to a":   "must start with --prefix",
			"days --prefix 2026-01-31":    "must have a whole time",
			"floats --from 4,5":           "must be a decimal number",
			"floats --from NaN":           "must be a decimal number",
		} {
			got := run(strings.Fields("table scan " + args)...)
			require.Equal(t, exitUsage, got.status, args)
			require.Contains(t, got.stderr, want, args)
		}
	})
}
