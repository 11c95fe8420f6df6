package leatschema

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

func marked(value, reason string) string {
	return fmt.Sprintf(`{"@raw":%s,"@reason":%q}`, value, reason)
}

func TestAvroValuesAreExactOrMarked(t *testing.T) {
	long := func(v int64) string { return string(binary.AppendVarint(nil, v)) }
	logical := func(base, name string) string { return fmt.Sprintf(`{"type":%q,"logicalType":%q}`, base, name) }
	decimal := func(more string) string { return `{"type":"bytes","logicalType":"decimal",` + more + `}` }
	const invalid = "decimal has an invalid precision or scale"
	cases := map[string]payloadCase{
		"above the precision":  {schema: decimal(`"precision":1`), payload: "\x04\x02\x07", json: "519"},
		"leading zeros":        {schema: decimal(`"precision":4,"scale":4`), payload: "\x02\x80", json: "-0.0128"},
		"huge scale":           {schema: decimal(`"precision":2000000000,"scale":2000000000`), payload: "\x02\x03", json: "3e-2000000000"},
		"no digits":            {schema: decimal(`"precision":4`), payload: "\x00", json: marked(`""`, "decimal has 0 bytes")},
		"no precision":         {schema: decimal(`"scale":1`), payload: "\x02\x01", json: marked(`"AQ=="`, invalid)},
		"scale over precision": {schema: decimal(`"precision":2,"scale":3`), payload: "\x02\x01", json: marked(`"AQ=="`, invalid)},
		"negative scale":       {schema: decimal(`"precision":2,"scale":-1`), payload: "\x02\x01", json: marked(`"AQ=="`, invalid)},
		"scale as text":        {schema: decimal(`"precision":2,"scale":"1"`), payload: "\x02\x01", json: marked(`"AQ=="`, invalid)},
		"fixed too small":      {schema: `{"type":"fixed","name":"F","size":1,"logicalType":"decimal","precision":3}`, payload: "\x01", json: marked(`"AQ=="`, invalid)},
		"big decimal":          {schema: logical("bytes", "big-decimal"), payload: "\x08\x04\x02\x07\x04", json: "5.19"},
		"short big decimal":    {schema: logical("bytes", "big-decimal"), payload: "\x02\x04", json: marked(`"BA=="`, "big-decimal is malformed")},
		"nanoseconds":          {schema: logical("long", "timestamp-nanos"), payload: long(-1), json: `"1969-12-31T23:59:59.999999999Z"`},
		"wrong unit":           {schema: logical("long", "timestamp-millis"), payload: long(1e15), json: marked("1000000000000000", "timestamp-millis is out of range")},
		"overflowing time":     {schema: logical("long", "time-micros"), payload: long(1 << 61), json: marked("2305843009213693952", "time-micros is out of range")},
		"distant date":         {schema: logical("int", "date"), payload: long(-1e6), json: marked("-1000000", "date is out of range")},
		"wrong base type":      {schema: logical("long", "date"), payload: long(3), json: "3"},
		"not a UUID":           {schema: logical("string", "uuid"), payload: "\x02x", json: `"x"`},
		"annotated field":      {schema: `"long","logicalType":"timestamp-millis","order":"any","aliases":1,"doc":2`, payload: long(3), json: "3"},
		"nested type":          {schema: `{"type":{"type":"int","size":"x","items":[]}}`, payload: long(3), json: "3"},
		"not UTF-8":            {schema: `"string"`, payload: "\x02\xe9", json: marked(`"6Q=="`, "string is not UTF-8")},
		"not a boolean":        {schema: `"boolean"`, payload: "\x02", json: marked("2", "boolean is neither 0 nor 1")},
		"not an int":           {schema: `"int"`, payload: long(1 << 31), json: marked("2147483648", "int is out of range")},
		"unknown symbol":       {schema: `{"type":"enum","name":"E","symbols":["A"],"default":"A"}`, payload: long(1), json: marked("1", "enum index is out of range")},
		"negative symbol":      {schema: `{"type":"enum","name":"E","symbols":["A"]}`, payload: long(-1), json: marked("-1", "enum index is out of range")},
		"key not UTF-8":        {schema: `{"type":"map","values":"null"}`, payload: "\x02\x02\xe9\x00", json: `{"@raw:6Q==":null}`},
	}
	for name, c := range cases { // the field after the value must stay readable
		cases[name] = payloadCase{
			schema:  `{"type":"record","name":"R","fields":[{"name":"v","type":` + c.schema + `},{"name":"n","type":"int"}]}`,
			payload: c.payload + long(9), json: `{"v":` + c.json + `,"n":9}`,
		}
	}
	cases["bare decimal"] = payloadCase{schema: decimal(`"precision":9,"scale":1`), payload: "\x04\x00\x01", json: "26214.5"}
	cases["bare with unknown type"] = payloadCase{schema: logical("bytes", "other"), payload: "\x02\x01", json: `"AgE="`}
	cases["bare and empty"] = payloadCase{schema: `"bytes"`, json: `""`}
	cases["decimal in a union"] = payloadCase{schema: `["null",` + decimal(`"precision":9`) + `]`, payload: "\x02\x02\x07", json: "7"}
	checkPayloads(t, "AVRO", cases)
}

func delimited(number protowire.Number, content string) string {
	return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), content))
}

func TestProtobufValuesAreExactOrMarked(t *testing.T) {
	const g = "google.protobuf."
	inAny := func(name, content string) string { return delimited(1, delimited(1, "x/"+name)+delimited(2, content)) }
	// Each schema is the declaration of the field v.
	cases := map[string]payloadCase{
		"unknown fields": {schema: "M v = 1", payload: delimited(1, "\x1d\x01\x00\x00\x00\x21\x02\x00\x00\x00\x00\x00\x00\x00\x2a\x01a\x33\x08\x01\x34"),
			json: `{"n":0,"@unknown":[{"field":3,"fixed32":"1"},{"field":4,"fixed64":"2"},{"field":5,"bytes":"YQ=="},{"field":6,"group":"CAE="}]}`},
		"wrong wire type":   {schema: "M v = 1", payload: delimited(1, delimited(2, "a")), json: `{"n":0,"@unknown":[{"field":2,"bytes":"YQ=="}]}`},
		"malformed message": {schema: "M v = 1", payload: delimited(1, "\x10"), json: marked(`"EA=="`, "message is malformed")},
		"merged":            {schema: "M v = 1", payload: delimited(1, "\x10\x01") + delimited(1, "\x0a\x00"), json: `{"v":{"n":0},"n":1}`},
		"oneof":             {schema: "oneof o { int32 v = 1; int32 w = 3; }", payload: "\x18\x01\x08\x00", json: "0"},
		"packed and not":    {schema: "repeated sint32 v = 1", payload: delimited(1, "\x01\x02") + "\x08\x03", json: "[-1,1,-2]"},
		"order of keys": {schema: "map<sint32, bool> v = 1", payload: delimited(1, "\x08\x14") + delimited(1, "\x08\x04") + delimited(1, "\x08\x01") + delimited(1, "\x08\x03") + delimited(1, "\x08\x04\x10\x01"),
			json: `{"-2":false,"-1":false,"2":true,"10":false}`},
		"not UTF-8":         {schema: "string v = 1", payload: delimited(1, "\xe9"), json: marked(`"6Q=="`, "string is not UTF-8")},
		"unknown symbol":    {schema: "google.type.Month v = 1", payload: "\x08\x0d", json: "13"},
		"unknown options":   {schema: `int32 v = 1 [(rules).int32 = {gt: 1}, nonsense = true, default = "x"]`, payload: "\x08\x01", json: "1"},
		"printed map":       {schema: "repeated VEntry v = 1; message VEntry { option map_entry = true; string key = 1; int32 value = 2; }", payload: delimited(1, "\x0a\x01k"), json: `{"k":0}`},
		"misnamed entry":    {schema: "repeated E v = 1; message E { option map_entry = true; string key = 1; int32 value = 2; }", payload: delimited(1, "\x0a\x01k"), json: `[{"key":"k","value":0}]`},
		"timestamp":         {schema: g + "Timestamp v = 1", payload: delimited(1, "\x08\x80\x80\x80\x80\x80\x20"), json: marked(`{"seconds":"1099511627776","nanos":0}`, "Timestamp is out of range")},
		"extended duration": {schema: g + "Duration v = 1", payload: delimited(1, "\x18\x01"), json: marked(`{"seconds":"0","nanos":0,"@unknown":[{"field":3,"varint":"1"}]}`, "Duration has unknown fields")},
		"field mask":        {schema: g + "FieldMask v = 1", payload: delimited(1, delimited(1, "a_2")), json: marked(`{"paths":["a_2"]}`, "FieldMask has a path without a JSON form")},
		"empty Value":       {schema: g + "Value v = 1", payload: delimited(1, ""), json: marked("{}", "Value is not a JSON value")},
		"infinite Value":    {schema: g + "Value v = 1", payload: delimited(1, "\x11\x00\x00\x00\x00\x00\x00\xf0\x7f"), json: marked(`{"number_value":"Infinity"}`, "Value is not a JSON value")},
		"well-known in Any": {schema: g + "Any v = 1", payload: inAny(g+"Duration", "\x08\x01"), json: `{"@type":"x/google.protobuf.Duration","value":"1s"}`},
		"malformed Any":     {schema: g + "Any v = 1", payload: inAny("M", "\x10"), json: marked(`{"type_url":"x/M","value":"EA=="}`, "Any has a malformed message")},
		"Any without type":  {schema: g + "Any v = 1", payload: delimited(1, delimited(2, "a")), json: marked(`{"type_url":"","value":"YQ=="}`, "Any has no type")},
	}
	head := `syntax = "proto3"; import "google/type/month.proto"; import "unregistered/options.proto";`
	for _, name := range []string{"any", "duration", "field_mask", "struct", "timestamp"} {
		head += `import "google/protobuf/` + name + `.proto";`
	}
	for name, c := range cases {
		cases[name] = payloadCase{schema: head + "message M {" + c.schema + "; int32 n = 2; }", payload: "\x00" + c.payload + "\x10\x09", json: `{"v":` + c.json + `,"n":9}`}
	}
	cases["missing required field"] = payloadCase{schema: "message M { required int32 a = 1; optional int32 b = 2; }", payload: "\x00\x10\x01", json: `{"b":1}`}
	cases["group and extension"] = payloadCase{schema: "message M { optional group G = 1 { optional int32 a = 1; } extensions 2 to 9; } extend M { repeated int32 e = 2; }",
		payload: "\x00\x10\x01\x0b\x08\x02\x0c\x10\x03", json: `{"g":{"a":2},"[e]":[1,3]}`}
	cases["malformed list and entry"] = payloadCase{schema: head + "message M { repeated int32 l = 1; map<int32, int32> m = 2; }",
		payload: "\x00" + delimited(1, "\x01\x80") + delimited(2, "\x18\x01"), json: `{"l":[],"m":{},"@unknown":[{"field":1,"bytes":"AYA="},{"field":2,"bytes":"GAE="}]}`}
	cases["conflicting JSON names"] = payloadCase{schema: head + "message M { int32 a_b = 1; E aB = 2; } enum E { E_X = 0; X = 1; }",
		payload: "\x00\x08\x03\x10\x01", json: `{"a_b":3,"aB":"X"}`}
	cases["enum without zero"] = payloadCase{schema: head + "message M { E a = 1; E b = 2; } enum E { X = 1; }", payload: "\x00\x08\x01", json: `{"a":"X","b":0}`}
	cases["features"] = payloadCase{schema: `edition = "2023"; message M { int32 a = 1 [features.field_presence = IMPLICIT]; int32 b = 2; }`, payload: "\x00", json: `{"a":0}`}
	cases["import cycle"] = payloadCase{schema: `import "` + rootFile + `";`, err: "cycle"}
	cases["repeated number"] = payloadCase{schema: head + "message M { int32 a = 1; sint32 b = 1; }", err: "two fields with the number 1"}
	cases["many unknown fields"] = payloadCase{schema: "message M {}", payload: "\x00" + strings.Repeat("\x08\x01", 400_000), err: "larger than 8 MiB"}
	checkPayloads(t, "PROTOBUF", cases)
}

func descriptorOf(t *testing.T, text string) string {
	file, err := parseProtobuf("a.proto", text)
	require.NoError(t, err)
	b, err := proto.Marshal(file)
	require.NoError(t, err)
	return base64.StdEncoding.EncodeToString(b)
}

func TestProtobufTextAndDescriptor(t *testing.T) {
	const (
		syntax = `syntax = "proto3";`
		a, b   = "message A { int32 a = 1; }", "message B { int32 b = 1; }"
		aMap   = "map<int32, int32> m = 1;"
		nested = syntax + "message M {" + aMap + a + b + "}"
	)
	for name, c := range map[string]struct{ text, descriptor, payload, want string }{
		"unfaithful descriptor":     {syntax + "message M { optional int32 a = 1; }", syntax + "message M { int32 a = 1; }", "\x00", "{}"},
		"text does not compile":     {"message", syntax + a, "\x00\x08\x01", `{"a":1}`},
		"neither compiles":          {"message", syntax + "message M { X x = 1; }", "\x00", "syntax error"},
		"text has another order":    {nested, syntax + "message M {" + a + b + aMap + "}", "\x04\x00\x02\x08\x01", `{"b":1}`},
		"descriptor is invalid":     {nested, syntax + "message M { X x = 1; }", "\x04\x00\x02\x08\x01", marked(`{"a":1}`, "A"+isGuess)},
		"descriptor is unavailable": {nested, "", "\x00", "schema registry is unavailable"},
		"index of an entry":         {nested, syntax + "message M {" + a + aMap + b + "}", "\x04\x00\x02\x08\x01", "that of a map's entry"},
		"index with one meaning":    {syntax + "message M {" + aMap + a + "}", "message M { optional X x = 1; }", "\x04\x00\x00\x08\x01", `{"a":1}`},
	} {
		t.Run(name, func(t *testing.T) {
			descriptor := descriptorOf(t, c.descriptor)
			r, _ := openInMemory(t, func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.FormValue("format") == "":
					serving("PROTOBUF", c.text)(w, r)
				case c.descriptor == "":
					w.WriteHeader(http.StatusServiceUnavailable)
				default:
					serving("PROTOBUF", descriptor)(w, r)
				}
			})
			if got, err := r.Decode(t.Context(), 1, []byte(c.payload)); json.Valid([]byte(c.want)) {
				require.NoError(t, err)
				require.Equal(t, c.want, string(got))
			} else {
				require.ErrorContains(t, err, c.want)
			}
		})
	}
}

const isGuess = " is a guess: the message indexes are ambiguous"

// The producer's source may have the map before, between or after the messages.
func TestProtobufIndexesWithoutDescriptor(t *testing.T) {
	const schema = `syntax = "proto3"; message M { map<int32, int32> m = 1; message Paid { int32 paid = 1; } message Refund { sint32 refund = 1; } }`
	checkPayloads(t, "PROTOBUF", map[string]payloadCase{
		"first":  {schema: schema, payload: "\x04\x00\x00\x08\x0e", json: `{"paid":14}`},
		"either": {schema: schema, payload: "\x04\x00\x02\x08\x0e", json: marked(`{"paid":14}`, "Paid"+isGuess)},
		"last":   {schema: schema, payload: "\x04\x00\x04\x08\x0e", json: `{"refund":7}`},
	})
}

func TestSoftDeletedReference(t *testing.T) {
	r, _ := openInMemory(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.RequestURI() {
		case "/schemas/ids/1":
			fmt.Fprint(w, `{"schema":"[\"Price\"]","references":[{"name":"Price","subject":"price","version":2}]}`)
		case "/subjects/price/versions/2?deleted=true":
			serving("", `{"type":"fixed","name":"Price","size":1,"logicalType":"decimal","precision":2,"scale":1}`)(w, r)
		default:
			http.NotFound(w, r)
		}
	})
	got, err := r.Decode(t.Context(), 1, []byte{0, 15})
	require.NoError(t, err)
	require.Equal(t, "1.5", string(got))
}
