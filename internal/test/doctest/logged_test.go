package doctest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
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
var notProduct = regexp.MustCompile(`^(bench|clients|examples|powertest|tools)/|/test/|_test\.go$`)

// program indexes Go source by name. It has no type information, which would take minutes to load.
type program struct {
	fset   *token.FileSet
	calls  map[string][]site // by the name of the function or method
	values map[string][]site // by the name of the constant, variable or field that gets the value
}

// site is an expression and its place. fn is nil outside functions, and for the value of a field.
type site struct {
	expr ast.Expr
	dir  string
	fn   *ast.FuncDecl
}

func (s site) with(e ast.Expr) site { return site{e, s.dir, s.fn} }

func newProgram() *program {
	return &program{token.NewFileSet(), make(map[string][]site), make(map[string][]site)}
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
			case *ast.CallExpr:
				index(p.calls, n.Fun, n, fn)
			case *ast.KeyValueExpr:
				index(p.values, n.Key, n.Value, nil)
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
	"Warn": {-1, 0}, "Error": {-1, 0}, "WarnContext": {-1, 1}, "ErrorContext": {-1, 1},
	"Log": {1, 2}, "LogAttrs": {1, 2}, "Begin": {0, 4}, "Repeated": {0, 3},
}

var (
	warningLevel = regexp.MustCompile(`^(LevelWarn|LevelError|level)$`)
	notLogger    = regexp.MustCompile(`\b(http|Host)\.Error$`)
)

// warnings returns the messages that are logged as a warning or an error, each with one of its positions.
func (p *program) warnings() map[string]string {
	found := make(map[string]string)
	for method, arg := range logMethods {
		for _, s := range p.calls[method] {
			call := s.expr.(*ast.CallExpr)
			switch {
			case len(call.Args) <= arg.message, notLogger.MatchString(types.ExprString(call.Fun)):
			case arg.level >= 0 && !warningLevel.MatchString(lastName(call.Args[arg.level])):
			case s.fn != nil && unlisted[path.Base(s.dir)+"."+s.fn.Name.Name] != "":
			default:
				for _, text := range p.texts(s.with(call.Args[arg.message]), nil) {
					found[text] = p.fset.Position(call.Pos()).String()
				}
			}
		}
	}
	delete(found, "") // passed with a nil error, which logs nothing
	return found
}

// texts returns the strings that an expression can yield. visiting has the expressions that led to it.
func (p *program) texts(s site, visiting []ast.Expr) (out []string) {
	if slices.Contains(visiting, s.expr) {
		return []string{variablePart}
	}
	visiting = append(visiting, s.expr)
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
	for _, c := range p.calls[s.fn.Name.Name] {
		args := c.expr.(*ast.CallExpr).Args
		if i >= 0 && i < len(args) && (variadic || len(args) == len(names)) && (c.dir == s.dir || s.fn.Name.IsExported()) {
			out = append(out, c.with(args[i]))
		}
	}
	return out
}

func TestWarningsOfSource(t *testing.T) {
	p := newProgram()
	p.add(t, "b/b.go", `package b; const Text = "constant"`)
	p.add(t, "a/a.go", `package a
		var list = []string{"element"}
		func warn(text string) { l.Warn(text) }
		func f() {
			local, r := "local", report{field: "field"}
			warn(local); warn(r.field); warn(list[i]); warn(b.Text)
			l.Error(name() + " failed", "err", err.Error())
			faults.Begin(slog.LevelWarn, "key", "", err, "state")
			faults.Repeated(slog.LevelInfo, "key", err, "routine")
			l.Info("routine")
		}`)
	got := strings.Join(slices.Sorted(maps.Keys(p.warnings())), ",")
	if want := "... failed,constant,element,field,local,state"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
