package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net/url"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/leatlog/leat/internal/recordbatch"
)

// filter selects the records of a search.
type filter struct {
	Where string // key, exactkey, value, header, json or keyjson; "" means anywhere
	Name  string // a header name (empty for any), or a JSON path
	Text  string
	text  []byte
	path  string // see parsePath
}

func parseFilter(q url.Values) filter {
	f := filter{Where: q.Get("where"), Name: strings.TrimSpace(q.Get("name")), Text: q.Get("text")}
	f.text = []byte(f.Text)
	if f.Where == "json" || f.Where == "keyjson" {
		f.path = parsePath(f.Name)
	}
	return f
}

// parsePath returns a path such as customer.name or $.items[0].price with a dot before each name: .items.0.price.
func parsePath(s string) string {
	var path strings.Builder
	for i, part := range strings.Split(strings.NewReplacer("[", ".", "]", "", `"`, "", "'", "").Replace(s), ".") {
		if isRoot := i == 0 && part == "$"; part != "" && !isRoot {
			path.WriteString("." + part)
		}
	}
	return path.String()
}

// Empty reports whether the filter matches all records.
func (f *filter) Empty() bool {
	usesName := f.Where == "header" || f.Where == "json" || f.Where == "keyjson"
	return f.Text == "" && (f.Name == "" || !usesName)
}

func (f *filter) match(r *readable) bool {
	if f.Empty() {
		return true
	}
	switch f.Where {
	case "key":
		return r.key.contains(f.text)
	case "exactkey":
		return r.key.isKey(f.Text)
	case "value":
		return r.value.contains(f.text)
	case "header":
		return f.matchHeader(r.Record)
	case "json":
		return r.value.hasField(f)
	case "keyjson":
		return r.key.hasField(f)
	}
	return r.value.contains(f.text) || r.key.contains(f.text) || f.matchHeader(r.Record)
}

// undecoded returns why a part of the record that the filter searches was not decoded, or nil.
func (f *filter) undecoded(r *readable) error {
	switch {
	case f.Empty(), f.Where == "header":
		return nil
	case f.Where == "key", f.Where == "exactkey", f.Where == "keyjson":
		return r.key.Err
	case f.Where == "value", f.Where == "json":
		return r.value.Err
	}
	return cmp.Or(r.value.Err, r.key.Err)
}

// containsText reports whether b contains text, as it is or with the escapes of JSON, such as AT\u0026T for AT&T.
func containsText(b, text []byte) bool {
	if bytes.Contains(b, text) {
		return true
	}
	return bytes.IndexByte(b, '\\') >= 0 && containsUnescaped(b, text)
}

func (f *filter) matchHeader(r *recordbatch.Record) bool {
	for key, value := range r.AllHeaders() {
		if f.Where == "header" && f.Name != "" && string(key) != f.Name {
			continue
		}
		if containsText(value, f.text) || f.Name == "" && bytes.Contains(key, f.text) {
			return true
		}
	}
	return false
}

// matchJSON reports whether the JSON value at the filter's path is its text. Without a text, the path only has to exist.
func (f *filter) matchJSON(value []byte) bool {
	if !looksLikeJSON(value) || !bytes.Contains(value, f.text) && !bytes.ContainsAny(value, `\`) {
		return false
	}
	first := gjson.GetBytes(value, "..0") // other text may follow it
	return json.Valid([]byte(first.Raw)) && anyJSONAt(first, f.path, func(at gjson.Result) bool { return f.Text == "" || jsonHas(at, f.Text) })
}

// looksLikeJSON reports whether b begins like a JSON object or array.
func looksLikeJSON(b []byte) bool {
	b = bytes.TrimLeft(b, " \t\r\n")
	return len(b) > 1 && (b[0] == '{' || b[0] == '[')
}
