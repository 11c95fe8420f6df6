package apitest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// broken lists the names of the last release that have been changed or removed since. A type stands for its members too.
// The changelog has an upgrade step for each.
var broken = []string{
	"leat.TypedTopic.Produce", "leat.TypedTopic.ProduceTx", "leat.Config.Machine",

	// These have moved to the packages replication and replicationtest.
	"leat.Config.Cluster", "leat.ClusterConfig", "leat.ClusterTLSFiles", "leat.KafkaListener",
	"leat.Recover", "leat.RecoverConfig", "leat.Recovery", "leat.RemainingPartition",
	"leattest.Cluster", "leattest.Link", "leattest.NewCluster", "leattest.WithNodeConfig", "leattest.WithSeed",

	"leattest.Option", // its argument is another type that programs cannot name, so it needs no step
}

func TestReleasedAPIIsKept(t *testing.T) {
	now := readListing(t, listing) // TestAPI checks that it is current
	var changed []string
	for name, declaration := range readListing(t, "testdata/released.txt") {
		isMemberOf := func(owner string) bool { return strings.HasPrefix(name, owner+".") }
		if now[name] != declaration && !slices.ContainsFunc(broken, isMemberOf) {
			changed = append(changed, name)
		}
	}
	assert.ElementsMatch(t, broken, changed, "names of the last release that are missing or have another type")
}

func TestParseListing(t *testing.T) {
	got, err := parseListing(`package m // import "example.org/m"

const C, _ = 1, 2

var Err = errors.New("text")

func Top(a, b int, f func(x string)) (err error)

type G[T any] struct {
	A, B T
	io.Reader
}
	func (g *G[T]) Close()

package sub // import "example.org/m/sub"

type I interface {
	M(x int) error
}

type Kind int
	const (
		D Kind = iota
		E
	)
`)
	require.NoError(t, err)
	require.Equal(t, declarations{
		"m.C": "const = 1", "m.Err": "var", "m.Top": "func(int, int, func(string)) error",
		"m.G": "struct", "m.G.A": "T", "m.G.B": "T", "m.G.io.Reader": "io.Reader", "m.G.Close": "(*) func()",
		"sub.I": "interface", "sub.I.M": "func(int) error", "sub.Kind": "int", "sub.D": "const Kind", "sub.E": "const Kind",
	}, got)
}

// declarations maps each qualified name of a listing, fields and methods included, to what a caller depends
// on: its type, and the literal value of a constant. It omits layout, parameter names and the texts of errors.
type declarations map[string]string

func readListing(t *testing.T, file string) declarations {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	all, err := parseListing(string(text))
	require.NoError(t, err, file)
	return all
}

var packageKeyword = regexp.MustCompile(`(?m)^package `)

func parseListing(text string) (declarations, error) {
	all := make(declarations)
	for _, source := range packageKeyword.Split(text, -1)[1:] {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package "+source, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, dropParameterNames)
		prefix := file.Name.Name + "."
		for _, decl := range file.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				all.addFunc(prefix, decl)
			case *ast.GenDecl:
				if decl.Tok == token.TYPE {
					all.addType(prefix, decl.Specs[0].(*ast.TypeSpec))
				} else {
					all.addValues(prefix, decl)
				}
			}
		}
	}
	return all, nil
}

func dropParameterNames(n ast.Node) bool {
	if f, ok := n.(*ast.FuncType); ok {
		for _, list := range []*ast.FieldList{f.Params, f.Results} {
			if list == nil {
				continue
			}
			var unnamed []*ast.Field
			for _, field := range list.List {
				unnamed = append(unnamed, slices.Repeat([]*ast.Field{{Type: field.Type}}, max(len(field.Names), 1))...)
			}
			list.List = unnamed
		}
	}
	return true
}

func (all declarations) addFunc(prefix string, f *ast.FuncDecl) {
	signature := types.ExprString(f.Type)
	if f.Recv != nil {
		receiver, isPointer := strings.CutPrefix(types.ExprString(f.Recv.List[0].Type), "*")
		receiver, _, _ = strings.Cut(receiver, "[")
		if prefix += receiver + "."; isPointer {
			signature = "(*) " + signature
		}
	}
	all[prefix+f.Name.Name] = signature
}

func (all declarations) addType(prefix string, spec *ast.TypeSpec) {
	name := prefix + spec.Name.Name
	var members []*ast.Field
	switch t := spec.Type.(type) {
	case *ast.StructType:
		all[name], members = "struct", t.Fields.List
	case *ast.InterfaceType:
		all[name], members = "interface", t.Methods.List
	default:
		all[name] = types.ExprString(t) // the target of an alias follows it in the listing, and replaces this
	}
	for _, m := range members {
		typ := types.ExprString(m.Type)
		if len(m.Names) == 0 {
			all[name+"."+typ] = typ
		}
		for _, member := range m.Names {
			all[name+"."+member.Name] = typ
		}
	}
}

func (all declarations) addValues(prefix string, group *ast.GenDecl) {
	var kind string
	for _, spec := range group.Specs {
		v := spec.(*ast.ValueSpec)
		if v.Type != nil {
			kind = " " + types.ExprString(v.Type)
		} else if v.Values != nil { // otherwise a constant repeats the previous type
			kind = ""
		}
		for i, name := range v.Names {
			if !name.IsExported() {
				continue
			}
			all[prefix+name.Name] = group.Tok.String() + kind
			if group.Tok == token.CONST && i < len(v.Values) {
				if literal, ok := v.Values[i].(*ast.BasicLit); ok {
					all[prefix+name.Name] += " = " + literal.Value
				}
			}
		}
	}
}
