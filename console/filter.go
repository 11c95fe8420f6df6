package console

import (
	"bytes"
	"cmp"
	"net/url"
	"strings"

	"github.com/leatlog/leat/internal/admin/recordjson"
	"github.com/leatlog/leat/internal/recordbatch"
)

// filter selects the records of a search.
type filter struct {
	Where string // key, value, header, json or keyjson; "" means anywhere
	Name  string // a header name (empty for any), or a JSON path
	Text  string
	text  []byte
	path  []string
}

func parseFilter(q url.Values) filter {
	f := filter{Where: q.Get("where"), Name: strings.TrimSpace(q.Get("name")), Text: q.Get("text")}
	f.text = []byte(f.Text)
	if f.Where == "json" || f.Where == "keyjson" {
		f.path = parsePath(f.Name)
	}
	return f
}

// parsePath splits a path such as customer.name, $.items[0].price or items.0.price.
func parsePath(s string) (path []string) {
	s = strings.TrimPrefix(strings.TrimPrefix(s, "$"), ".")
	for part := range strings.SplitSeq(strings.NewReplacer("[", ".", "]", "", `"`, "", "'", "").Replace(s), ".") {
		if part != "" {
			path = append(path, part)
		}
	}
	return path
}

// Empty reports whether the filter matches all records.
func (f *filter) Empty() bool {
	return f.Text == "" && (f.Name == "" || f.Where == "" || f.Where == "key" || f.Where == "value")
}

func (f *filter) match(r *readable) bool {
	if f.Empty() {
		return true
	}
	switch f.Where {
	case "key":
		return f.matchText(r.Key, r.key)
	case "value":
		return f.matchText(r.Value, r.value)
	case "header":
		return f.matchHeader(r.Record)
	case "json":
		return f.matchJSON(r.value.Or(r.Value))
	case "keyjson":
		return f.matchJSON(r.key.Or(r.Key))
	}
	return f.matchText(r.Value, r.value) || f.matchText(r.Key, r.key) || f.matchHeader(r.Record)
}

// undecoded returns why a part of the record that the filter searches was not decoded, or nil.
func (f *filter) undecoded(r *readable) error {
	switch {
	case f.Empty(), f.Where == "header":
		return nil
	case f.Where == "key", f.Where == "keyjson":
		return r.key.Err
	case f.Where == "value", f.Where == "json":
		return r.value.Err
	}
	return cmp.Or(r.value.Err, r.key.Err)
}

func (f *filter) matchText(b []byte, d recordjson.Decoded) bool {
	return bytes.Contains(b, f.text) || d.JSON != nil && (bytes.Contains(d.JSON, f.text) || containsUnescaped(d.JSON, f.text))
}

func (f *filter) matchHeader(r *recordbatch.Record) bool {
	for key, value := range r.AllHeaders() {
		if f.Where == "header" && f.Name != "" && string(key) != f.Name {
			continue
		}
		if bytes.Contains(value, f.text) || f.Name == "" && bytes.Contains(key, f.text) {
			return true
		}
	}
	return false
}

// matchJSON reports whether the JSON value at the filter's path contains its text.
func (f *filter) matchJSON(value []byte) bool {
	if !looksLikeJSON(value) || !bytes.Contains(value, f.text) && !bytes.ContainsAny(value, `\`) {
		return false
	}
	switch at := jsonAt(value, f.path); {
	case at == nil:
		return false
	case at[0] == '"':
		return containsUnescaped(at[1:len(at)-1], f.text)
	default:
		return bytes.Contains(at, f.text) || containsUnescaped(at, f.text)
	}
}

// looksLikeJSON reports whether b begins like a JSON object or array.
func looksLikeJSON(b []byte) bool {
	b = bytes.TrimLeft(b, " \t\r\n")
	return len(b) > 1 && (b[0] == '{' || b[0] == '[')
}
