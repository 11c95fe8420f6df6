package leatschema

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// payloadCase expects either JSON or a part of an error.
type payloadCase struct{ schema, payload, json, err string }

func checkPayloads(t *testing.T, format string, cases map[string]payloadCase) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			r, _ := openInMemory(t, serving(format, c.schema))
			text, err := r.Decode(t.Context(), 1, []byte(c.payload))
			if c.err != "" {
				require.ErrorContains(t, err, c.err)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.json, string(text))
		})
	}
}

func TestAvroTypeNamedAfterKind(t *testing.T) {
	cases := make(map[string]payloadCase)
	for _, name := range []string{"record", "error", "enum", "fixed", "array", "map", "union"} {
		cases[name] = payloadCase{schema: fmt.Sprintf(`{"type":"record","name":"n.R","fields":[
			{"name":"map","type":{"type":"enum","name":%q,"symbols":["A","map"]}},{"name":"b","type":%[1]q},{"name":"c","type":{"type":"n.%[1]s"}}]}`, name),
			payload: "\x00\x02\x00", json: `{"map":"A","b":"map","c":"A"}`}
	}
	checkPayloads(t, "AVRO", cases)
}

func TestAvroNames(t *testing.T) {
	record := func(name string, types ...string) string {
		for i, of := range types {
			types[i] = fmt.Sprintf(`{"name":"%c","type":%s}`, 'a'+i, of)
		}
		return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(types, ","))
	}
	const (
		x, y    = `{"type":"enum","name":"E","symbols":["X"]}`, `{"type":"enum","name":"E","symbols":["Y"]}`
		differs = " is a guess: the type has different definitions"
	)
	checkPayloads(t, "AVRO", map[string]payloadCase{
		"defined twice": {schema: record("n.R", x, `{"type":"enum","name":"n.E","doc":"again","symbols":["X"]}`, `"E"`),
			payload: "\x00\x00\x00", json: `{"a":"X","b":"X","c":"X"}`},
		"defined differently": {schema: record("R", x, `"E"`, y, `"E"`), payload: "\x00\x00\x00\x00",
			json: `{"a":"X","b":` + marked(`"X"`, "E"+differs) + `,"c":"Y","d":` + marked(`"Y"`, "E"+differs) + `}`},
		"differing within": {schema: "[" + record("R", x) + "," + record("R", y) + `,"R"]`, payload: "\x04\x00", json: marked(`{"a":"Y"}`, "R"+differs)},
		"recursive twice": {schema: "[" + record("R", x, `["null","R"]`) + "," + record("R", `"E"`, `["null","R"]`) + `,"R"]`,
			payload: "\x04\x00\x00", json: `{"a":"X","b":null}`},
		"forward": {schema: record("n.R", `"E"`, x), payload: "\x00\x00", json: `{"a":"X","b":"X"}`},
		"null namespace": {schema: record("n.R", `{"type":"enum","name":"E","namespace":"","symbols":["X"]}`, `"E"`, y, `"E"`),
			payload: "\x00\x00\x00\x00", json: `{"a":"X","b":"X","c":"Y","d":"Y"}`},
		"error":          {schema: record("R", `{"type":"error","name":"F","fields":[]}`, `"F"`), json: `{"a":{},"b":{}}`},
		"named error":    {schema: record("R", record("error", `"int"`), `{"type":"error"}`), payload: "\x02\x04", json: `{"a":{"a":1},"b":{"a":2}}`},
		"endless":        {schema: record("R", `"R"`), err: "deeper than 100"},
		"undefined":      {schema: record("R", `"E"`), err: `"E" is undefined`},
		"long namespace": {schema: record(strings.Repeat("n", namespaceBytesMax+1) + ".R"), err: "namespace is longer"},
		"repeated field": {schema: `{"type":"record","name":"R","fields":[{"name":"a","type":"int"},{"name":"a","type":"int"}]}`, err: "unique name"},
	})
}

func FuzzAvroSchema(f *testing.F) {
	f.Add(`{"type":"record","name":"n.R","fields":[{"name":"a","type":["F","R",{"type":"fixed","name":"F","size":1}]}]}`, []byte{2, 0, 7})
	f.Add(`["E",{"type":"enum","name":"E","symbols":["A"]},{"type":"enum","name":"E","symbols":[]}]`, []byte{0, 0})
	f.Add(`{"type":"map","values":{"type":"array","items":"float"}}`, []byte{2, 0, 2, 0, 0, 0, 0, 0, 0})
	f.Fuzz(func(t *testing.T, text string, payload []byte) {
		decode, err := compileAvro(&schema{document: document{Text: text}})
		if err != nil {
			return
		}
		if got, err := decode(payload); err == nil {
			require.True(t, json.Valid(got), "%s", got)
		}
	})
}

func TestAvroPayloads(t *testing.T) {
	const (
		ints = `{"type":"array","items":"int"}`
		list = `{"type":"record","name":"L","fields":[{"name":"next","type":["null","L"]}]}`
	)
	huge := string(binary.AppendVarint(nil, 1<<60))
	checkPayloads(t, "AVRO", map[string]payloadCase{
		"blocks with sizes": {schema: ints, payload: "\x03\x04\x02\x04\x02\x06\x00", json: "[1,2,3]"},
		"recursion":         {schema: list, payload: "\x02\x00", json: `{"next":{"next":null}}`},
		"lax schema":        {schema: `{"type":"record","name":"a-b","fields":[{"name":"c-d","type":"int","default":null}]}`, payload: "\x02", json: `{"c-d":1}`},
		"namespaces": {schema: `{"type":"record","name":"a.R","fields":[{"name":"x","type":{"type":"enum","name":"E","symbols":["A"]}},
			{"name":"y","type":{"type":"enum","name":"b.E","symbols":["B"]}},{"name":"z","type":{"type":"E"}},{"name":"w","type":"b.E"}]}`,
			payload: "\x00\x00\x00\x00", json: `{"x":"A","y":"B","z":"A","w":"B"}`},
		"fixed UUID":       {schema: `{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}`, payload: "0123456789abcdef", json: `"30313233-3435-3637-3839-616263646566"`},
		"duration":         {schema: `{"type":"fixed","name":"D","size":12,"logicalType":"duration"}`, payload: "\x01\x00\x00\x00\x02\x00\x00\x00\x03\x00\x00\x00", json: `{"days":2,"milliseconds":3,"months":1}`},
		"unknown logical":  {schema: `{"type":"int","logicalType":"other"}`, payload: "\x02", json: "1"},
		"trailing bytes":   {schema: `"int"`, payload: "\x02\x02\x02", err: "2 bytes after the value"},
		"nested union":     {schema: `[["int"]]`, err: "contains a union"},
		"negative size":    {schema: `{"type":"fixed","name":"F","size":-1}`, err: "invalid size"},
		"short double":     {schema: `"double"`, payload: "1234567", err: "truncated"},
		"union branch":     {schema: list, payload: "\x04", err: "no branch 2"},
		"claimed string":   {schema: `"string"`, payload: huge, err: "Avro payload"},
		"claimed items":    {schema: ints, payload: huge, err: "Avro payload"},
		"claimed key":      {schema: `{"type":"map","values":"null"}`, payload: "\x02" + huge, err: "truncated"},
		"items of no size": {schema: `{"type":"array","items":{"type":"record","name":"R","fields":[{"name":"` + strings.Repeat("n", 1000) + `","type":"null"}]}}`, payload: huge, err: "larger than 8 MiB"},
		"deep":             {schema: list, payload: strings.Repeat("\x02", 200) + "\x00", err: "deeper than 100"},
		"large":            {schema: ints, payload: strings.Repeat("\x00", payloadBytesMax+1), err: "larger than 1 MiB"},
	})
}

func TestProtobufPayloads(t *testing.T) {
	const (
		list    = `syntax = "proto3"; message L { L next = 1; }`
		withAny = `syntax = "proto3"; import "google/protobuf/any.proto"; message M { google.protobuf.Any a = 1; }`
	)
	inAny := func(name, content string) string { return delimited(1, delimited(1, "x/"+name)+delimited(2, content)) }
	var deep, deepAny, builtins string
	for range 2 * depthMax {
		deep, deepAny = delimited(1, deep), inAny("M", deepAny)
	}
	for path := range builtinFiles {
		builtins += fmt.Sprintf("import %q;", path)
	}
	checkPayloads(t, "PROTOBUF", map[string]payloadCase{
		"explicit first index": {schema: list, payload: "\x02\x00", json: "{}"},
		"built-in imports":     {schema: `syntax = "proto3";` + builtins + `message M { confluent.type.Decimal d = 1; }`, payload: "\x00" + delimited(1, "\x18\x02"), json: `{"d":{"value":"","precision":0,"scale":2}}`},
		"unknown Any in Any":   {schema: withAny, payload: "\x00" + inAny("M", inAny("Other", "abc")), json: `{"a":{"@type":"x/M","a":{"@type":"x/Other","value":"YWJj"}}}`},
		"no indexes":           {schema: list, err: "indexes are malformed"},
		"claimed indexes":      {schema: list, payload: string(binary.AppendVarint(nil, 1<<60)) + "\x00", err: "indexes are malformed"},
		"index out of range":   {schema: list, payload: "\x02\x02", err: "index 1 is not in the schema"},
		"no message":           {schema: `syntax = "proto3";`, payload: "\x00", err: "index 0 is not in the schema"},
		"claimed length":       {schema: list, payload: "\x00\x0a\xff\xff\xff\xff\x07", err: "invalid wire-format"},
		"unknown field":        {schema: list, payload: "\x00\x10\x01", json: `{"@unknown":[{"field":2,"varint":"1"}]}`},
		"deep":                 {schema: list, payload: "\x00" + deep, err: "deeper than 100"},
		"deep Any":             {schema: withAny, payload: "\x00" + deepAny, err: "deeper than 100"},
		"redefined Any":        {schema: `syntax = "proto3"; package google.protobuf; message Any {}`, payload: "\x00", json: "{}"},
		"many defaults": {schema: `syntax = "proto3"; message M { repeated M m = 1; int32 ` + strings.Repeat("n", 10_000) + ` = 2; }`,
			payload: "\x00" + strings.Repeat(delimited(1, ""), 1000), err: "larger than 8 MiB"},
	})
}
