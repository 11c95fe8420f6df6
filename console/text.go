package console

import (
	"fmt"
	"html/template"
	"net/http"
	"strings"
	"text/template/parse"
	"unicode"
	"unicode/utf8"
)

// multiline is a result of visible. Templates keep its newlines and tabs.
type multiline string

// visible converts b to text, keeping newlines and tabs. Other invisible characters, such as
// bidirectional marks, and invalid UTF-8 are replaced with numeric escapes.
func visible(b []byte) multiline { return multiline(escape(string(b), "\n\t")) }

// oneLine is visible for names and messages: it replaces newlines and tabs too.
func oneLine(s string) string { return escape(s, "") }

func escape(s, keep string) string {
	if !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' }) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, n := utf8.DecodeRuneInString(s)
		switch {
		case r == utf8.RuneError && n == 1:
			fmt.Fprintf(&b, `\x%02x`, s[0])
		case unicode.IsGraphic(r), strings.ContainsRune(keep, r):
			b.WriteRune(r)
		case r < 0x80:
			fmt.Fprintf(&b, `\x%02x`, r)
		default:
			fmt.Fprintf(&b, `\u{%x}`, r)
		}
		s = s[n:]
	}
	return b.String()
}

// printable is the last function of every template action that prints; see escapeActions.
func printable(v any) any {
	switch v := v.(type) {
	case string:
		return oneLine(v)
	case error, fmt.Stringer:
		return oneLine(fmt.Sprint(v))
	}
	return v
}

// escapeActions pipes all template output through printable, so that no page can show a client's
// control characters raw. It must be called before the first execution.
func escapeActions(t *template.Template) {
	for _, one := range t.Templates() {
		if one.Tree != nil {
			escapeList(one.Tree.Root)
		}
	}
}

func escapeList(list *parse.ListNode) {
	if list == nil {
		return
	}
	for _, n := range list.Nodes {
		var branch parse.BranchNode
		switch n := n.(type) {
		case *parse.ActionNode:
			if len(n.Pipe.Decl) == 0 {
				n.Pipe.Cmds = append(n.Pipe.Cmds, &parse.CommandNode{NodeType: parse.NodeCommand, Args: []parse.Node{parse.NewIdentifier("printable")}})
			}
		case *parse.IfNode:
			branch = n.BranchNode
		case *parse.RangeNode:
			branch = n.BranchNode
		case *parse.WithNode:
			branch = n.BranchNode
		}
		escapeList(branch.List)
		escapeList(branch.ElseList)
	}
}

// trimmed returns a posted field without surrounding spaces, unless the form's address has them too.
func trimmed(r *http.Request, field string) string {
	if text := r.PostForm.Get(field); text == r.URL.Query().Get(field) {
		return text
	}
	return strings.TrimSpace(r.PostForm.Get(field))
}

// restoreNames undoes oneLine in a parsed form. Fields show names escaped, so a form's address carries
// the exact names, and a field that still has the escaped form stands for the exact one.
func restoreNames(r *http.Request) {
	for field, exact := range r.URL.Query() {
		if r.PostForm.Get(field) == oneLine(exact[0]) {
			r.PostForm.Set(field, exact[0])
		}
	}
}
