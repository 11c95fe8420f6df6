package doctest

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"log/slog"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// variablePart replaces the part of a message that the source does not determine.
const variablePart = "..."

// notProduct matches the files that no user runs.
var notProduct = regexp.MustCompile(`^(bench|examples|tools)/|/test/|_test\.go$`)

// program indexes Go source by name. It has no type information, which would take minutes to load.
type program struct {
	fset     *token.FileSet
	calls    map[string][]site // by the name of the function or method
	values   map[string][]site // by the name of the constant, variable or field that gets the value
	fields   map[string][]site // the keys of composite literals, by the name of their value
	literals []string          // the values of all string literals
}

// site is an expression and its place. fn is nil outside functions, and for the value of a field.
type site struct {
	expr ast.Expr
	dir  string
	fn   *ast.FuncDecl
}

func (s site) with(e ast.Expr) site { return site{e, s.dir, s.fn} }

func newProgram() *program {
	return &program{
		fset:   token.NewFileSet(),
		calls:  make(map[string][]site),
		values: make(map[string][]site),
		fields: make(map[string][]site),
	}
}

func parseProduct(t *testing.T) *program {
	p := newProgram()
	for _, file := range slices.DeleteFunc(goFiles(t), notProduct.MatchString) {
		p.add(t, file, nil)
	}
	return p
}

// add indexes a file. It reads the file if source is nil.
func (p *program) add(t *testing.T, file string, source any) {
	f, err := parser.ParseFile(p.fset, filepath.Join(root, file), source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for _, decl := range f.Decls {
		fn, _ := decl.(*ast.FuncDecl)
		index := func(in map[string][]site, name, e ast.Expr, fn *ast.FuncDecl) {
			in[lastName(name)] = append(in[lastName(name)], site{e, path.Dir(file), fn})
		}
		for n := range ast.Preorder(decl) {
			switch n := n.(type) {
			case *ast.BasicLit:
				if text, err := strconv.Unquote(n.Value); err == nil {
					p.literals = append(p.literals, text)
				}
			case *ast.CallExpr:
				index(p.calls, n.Fun, n, fn)
			case *ast.KeyValueExpr:
				index(p.values, n.Key, n.Value, nil)
				index(p.fields, n.Value, n.Key, nil)
			case *ast.ValueSpec:
				for i, v := range n.Values {
					index(p.values, n.Names[i], v, fn)
				}
			case *ast.AssignStmt:
				for i, v := range n.Rhs {
					index(p.values, n.Lhs[i], v, fn)
				}
			}
		}
	}
}

// lastName returns "b" for b and a.b, and otherwise "".
func lastName(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		return e.Name
	case *ast.SelectorExpr:
		return e.Sel.Name
	}
	return ""
}

// logMethods has the positions of the arguments of slog's and statelog's methods. level is -1 if the name implies it.
var logMethods = map[string]struct{ level, message int }{
	"Debug": {-1, 0}, "Info": {-1, 0}, "Warn": {-1, 0}, "Error": {-1, 0},
	"DebugContext": {-1, 1}, "InfoContext": {-1, 1}, "WarnContext": {-1, 1}, "ErrorContext": {-1, 1},
	"Log": {1, 2}, "LogAttrs": {1, 2}, "Begin": {0, 4}, "Repeated": {0, 3}, "Waiting": {1, 2},
}

var notLogger = regexp.MustCompile(`\b(http|Host)\.Error$`)

// unlisted has the functions whose messages cannot be listed, with the reason.
var unlisted = map[string]string{
	"db.Errorf":         "forwards Pebble's messages",
	"multiraft.log":     "forwards dragonboat's messages",
	"statelog.Begin":    "logs the message of its caller, which is checked",
	"statelog.Waiting":  "logs the message of its caller, which is checked",
	"statelog.Repeated": "logs the message of its caller, which is checked",
}

// logCall is a call that can log a message at a level.
type logCall struct {
	level    slog.Level
	position string
}

// logged returns the calls that can log each message.
func (p *program) logged() map[string][]logCall {
	found := make(map[string][]logCall)
	for method, arg := range logMethods {
		for _, s := range p.calls[method] {
			call := s.expr.(*ast.CallExpr)
			isLogCall := len(call.Args) > arg.message && !notLogger.MatchString(types.ExprString(call.Fun))
			isLogCall = isLogCall && lastName(call.Args[arg.message]) != "ctx" // such as Info(ctx, partition)
			isUnlisted := s.fn != nil && unlisted[path.Base(s.dir)+"."+s.fn.Name.Name] != ""
			if !isLogCall || isUnlisted {
				continue
			}
			levels := levelNamed(strings.TrimSuffix(method, "Context"))
			if arg.level >= 0 {
				levels = p.levels(s.with(call.Args[arg.level]))
			}
			for _, text := range p.texts(s.with(call.Args[arg.message]), nil) {
				for _, level := range levels {
					found[text] = append(found[text], logCall{level, p.fset.Position(call.Pos()).String()})
				}
			}
		}
	}
	delete(found, "") // passed with a nil error, which logs nothing
	return found
}

// levels returns the levels that an argument can have: a constant of slog, or a variable that is assigned such
// constants. Any other argument counts as a warning, so that its message needs an entry in the catalog.
func (p *program) levels(s site) (out []slog.Level) {
	for _, origin := range append(p.origins(s), s) {
		out = append(out, levelNamed(strings.TrimPrefix(lastName(origin.expr), "Level"))...)
	}
	if len(out) == 0 {
		return []slog.Level{slog.LevelWarn}
	}
	return out
}

// levelNamed returns the level with a name such as "Warn", or nothing.
func levelNamed(name string) []slog.Level {
	var level slog.Level
	if level.UnmarshalText([]byte(name)) != nil {
		return nil
	}
	return []slog.Level{level}
}

// derivationMax is more than the number of assignments and calls between any message and its text.
const derivationMax = 16

// texts returns the strings that an expression can yield. visiting has the expressions that led to it.
func (p *program) texts(s site, visiting []ast.Expr) (out []string) {
	if slices.Contains(visiting, s.expr) {
		return []string{variablePart}
	}
	visiting = append(visiting, s.expr)
	if len(visiting) > derivationMax { // the number of paths would soon exhaust the memory
		var steps []string
		for _, e := range visiting {
			steps = append(steps, fmt.Sprint(p.fset.Position(e.Pos()), " ", types.ExprString(e)))
		}
		panic("a log message seems to come from an unrelated function with the same name:\n" + strings.Join(steps, "\n"))
	}
	switch e := s.expr.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return []string{text}
		}
	case *ast.BinaryExpr:
		for _, x := range p.texts(s.with(e.X), visiting) {
			for _, y := range p.texts(s.with(e.Y), visiting) {
				out = append(out, x+y)
			}
		}
	case *ast.IndexExpr:
		return p.texts(s.with(e.X), visiting)
	case *ast.CompositeLit:
		for _, element := range e.Elts {
			out = append(out, p.texts(s.with(element), visiting)...)
		}
	case *ast.Ident, *ast.SelectorExpr:
		for _, origin := range p.origins(s) {
			out = append(out, p.texts(origin, visiting)...)
		}
	}
	if len(out) == 0 {
		return []string{variablePart}
	}
	return out
}

// origins returns the expressions that give a name its value: in its function or that function's callers, and
// otherwise in its package.
func (p *program) origins(s site) []site {
	name, qualifier := lastName(s.expr), ""
	var local, global []site
	if selector, ok := s.expr.(*ast.SelectorExpr); ok {
		qualifier = lastName(selector.X)
	} else if s.fn != nil {
		local = p.arguments(s, name)
	}
	for _, v := range p.values[name] {
		if v.fn == nil && (v.dir == s.dir || path.Base(v.dir) == qualifier) {
			global = append(global, v)
		} else if v.fn != nil && v.fn == s.fn {
			local = append(local, v)
		}
	}
	if len(local) > 0 {
		return local
	}
	return global
}

// arguments returns what the callers of s.fn pass for a parameter.
func (p *program) arguments(s site, parameter string) (out []site) {
	var names []*ast.Ident
	var variadic bool
	for _, field := range s.fn.Type.Params.List {
		names = append(names, field.Names...)
		_, variadic = field.Type.(*ast.Ellipsis)
	}
	i := slices.IndexFunc(names, func(n *ast.Ident) bool { return n.Name == parameter })
	for _, c := range p.callers(s) {
		args := c.expr.(*ast.CallExpr).Args
		if i >= 0 && i < len(args) && (variadic || len(args) == len(names)) {
			out = append(out, c.with(args[i]))
		}
	}
	return out
}

// callers returns the calls of s.fn, by its name or through a field in which its package stores it.
func (p *program) callers(s site) (out []site) {
	names := []string{s.fn.Name.Name}
	for _, field := range p.fields[s.fn.Name.Name] {
		if field.dir == s.dir {
			names = append(names, lastName(field.expr))
		}
	}
	for _, name := range names {
		for _, c := range p.calls[name] {
			if c.dir == s.dir || ast.IsExported(name) {
				out = append(out, c)
			}
		}
	}
	return out
}

func TestMessagesOfSource(t *testing.T) {
	p := newProgram()
	p.add(t, "b/b.go", `package b; const Text = "constant"; func g(o Options) { o.Report("indirect") }`)
	p.add(t, "a/a.go", `package a
		var list = []string{"element"}
		func warn(text string) { l.Warn(text) }
		var options = b.Options{Report: warn}
		func f() {
			local, r := "local", report{field: "field"}
			warn(local); warn(r.field); warn(list[i]); warn(b.Text)
			l.Error(name() + " failed", "err", err.Error())
			faults.Begin(slog.LevelWarn, "key", "", err, "state")
			faults.Repeated(slog.LevelInfo, "key", err, "routine")
			l.DebugContext(ctx, "detail")
			level := slog.LevelWarn
			if fatal { level = slog.LevelError }
			l.Log(ctx, level, "either")
			l.Log(ctx, levelOf(err), "computed")
		}`)
	got := make(map[string]string)
	for message, calls := range p.logged() {
		got[message] = levelsOf(calls)
	}
	want := map[string]string{
		"constant": "WARN", "element": "WARN", "field": "WARN", "local": "WARN", "indirect": "WARN", "... failed": "ERROR",
		"state": "WARN", "routine": "INFO", "detail": "DEBUG", "either": "WARN or ERROR", "computed": "WARN",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
