package cli

import (
	"encoding/json"
	"io"
	"text/tabwriter"
)

// Process is the output and the environment of a command.
type Process struct {
	Stdout, Stderr io.Writer
	Json           bool // --json
	Getenv         func(name string) string
	Environ        []string // as from os.Environ; only searched for mistakes
}

// Print prints v as JSON with --json. Otherwise it calls text, and aligns its tab-separated
// columns. Names must be written with row or printable, which also escape tabs and newlines.
func (p *Process) Print(v any, text func(w io.Writer)) error {
	if p.Json {
		enc := p.JsonEncoder()
		enc.SetIndent("", "  ")
		return enc.Encode(v)
	}
	w := tabwriter.NewWriter(p.Stdout, 0, 0, 2, ' ', 0)
	text(EscapingWriter{w})
	return w.Flush()
}

// JsonEncoder returns the encoder of all JSON output other than records, which package recordjson escapes alike.
func (p *Process) JsonEncoder() *json.Encoder {
	enc := json.NewEncoder(EscapingWriter{p.Stdout})
	enc.SetEscapeHTML(false)
	return enc
}

// NonNil returns s, or an empty slice if s is nil, so that it encodes as [] in JSON.
func NonNil[S ~[]E, E any](s S) S {
	if s == nil {
		return S{}
	}
	return s
}
