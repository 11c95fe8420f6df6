package console

import (
	"bytes"
	"net/url"
	"strings"

	"github.com/leatlog/leat/internal/recordbatch"
)

// filter selects the records of a search.
type filter struct {
	Where string // key, value, header or json; "" means anywhere
	Name  string // a header name (empty for any), or a JSON path
	Text  string
	text  []byte
	path  []string
}

func parseFilter(q url.Values) filter {
	f := filter{Where: q.Get("where"), Name: strings.TrimSpace(q.Get("name")), Text: q.Get("text")}
	f.text = []byte(f.Text)
	if f.Where == "json" {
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

func (f *filter) match(r *recordbatch.Record) bool {
	if f.Empty() {
		return true
	}
	switch f.Where {
	case "key":
		return bytes.Contains(r.Key, f.text)
	case "value":
		return bytes.Contains(r.Value, f.text)
	case "header":
		return f.matchHeader(r)
	case "json":
		return f.matchJSON(r.Value)
	}
	return bytes.Contains(r.Value, f.text) || bytes.Contains(r.Key, f.text) || f.matchHeader(r)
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
