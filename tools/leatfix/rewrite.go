package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"path"
	"slices"
	"strconv"

	"golang.org/x/tools/go/ast/astutil"
)

const (
	leat            = "github.com/leatlog/leat"
	leattest        = leat + "/leattest"
	replication     = leat + "/replication"
	replicationtest = replication + "/replicationtest"
)

// A symbol is an exported name with the path of its package.
type symbol struct{ pkg, name string }

var moved = map[symbol]symbol{
	{leat, "ClusterConfig"}:      {replication, "Config"},
	{leat, "ClusterTLSFiles"}:    {replication, "TLSFiles"},
	{leat, "KafkaListener"}:      {replication, "KafkaListener"},
	{leat, "Recover"}:            {replication, "Recover"},
	{leat, "RecoverConfig"}:      {replication, "RecoverConfig"},
	{leat, "Recovery"}:           {replication, "Recovery"},
	{leat, "RemainingPartition"}: {replication, "RemainingPartition"},
	{leattest, "Cluster"}:        {replicationtest, "Cluster"},
	{leattest, "Link"}:           {replicationtest, "Link"},
	{leattest, "NewCluster"}:     {replicationtest, "NewCluster"},
	{leattest, "WithNodeConfig"}: {replicationtest, "WithNodeConfig"},
	{leattest, "WithSeed"}:       {replicationtest, "WithSeed"},
}

var configOf = symbol{replication, "ConfigOf"}

// rewriter changes one file.
type rewriter struct {
	file    *ast.File
	scope   *types.Scope      // of the file's package
	info    *types.Info       // has no entries for a file that the build excludes
	imports map[string]string // path by local name
	needed  map[string]string // local name by path, for the packages that the changes refer to
	renamed bool              // a field has a new name
}

// rewrite changes a file, and reports whether there was anything to change.
func rewrite(fset *token.FileSet, file *ast.File, scope *types.Scope, info *types.Info) bool {
	r := &rewriter{file: file, scope: scope, info: info, imports: make(map[string]string), needed: make(map[string]string)}
	for _, spec := range file.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value) // the parser has checked it
		name := path.Base(imported)
		if spec.Name != nil {
			name = spec.Name.Name
		}
		r.imports[name] = imported
	}
	astutil.Apply(file, nil, r.visit)
	if len(r.needed) == 0 && !r.renamed {
		return false
	}
	for imported, name := range r.needed {
		astutil.AddNamedImport(fset, file, explicitName(name, imported), imported)
	}
	for name, imported := range r.imports {
		mayBeUnused := imported == leat || imported == leattest
		if mayBeUnused && !astutil.UsesImport(file, imported) {
			astutil.DeleteNamedImport(fset, file, name, imported)
			astutil.DeleteImport(fset, file, imported)
		}
	}
	return true
}

// explicitName returns the name that an import declaration must state, if any.
func explicitName(name, imported string) string {
	if name == path.Base(imported) {
		return ""
	}
	return name
}

func (r *rewriter) visit(c *astutil.Cursor) bool {
	if id, ok := c.Node().(*ast.Ident); ok {
		r.renameEmbedded(id)
	}
	e, ok := c.Node().(*ast.SelectorExpr)
	if !ok {
		return true
	}
	if to, ok := moved[r.symbolOf(e)]; ok {
		c.Replace(r.refer(to, e.Pos()))
	} else if isConfigCluster(r.info, e) && r.needsPointer(c) {
		// Config.Cluster was a pointer, and is now an interface. ConfigOf returns the pointer, so that
		// its fields can be selected, and a nil pointer still equals nil.
		c.Replace(&ast.CallExpr{Fun: r.refer(configOf, e.Pos()), Args: []ast.Expr{e}})
	}
	return true
}

// renameEmbedded follows an embedded leat.ClusterConfig, whose field has the name of the type.
func (r *rewriter) renameEmbedded(id *ast.Ident) {
	field, ok := r.info.Uses[id].(*types.Var)
	if ok && field.Embedded() && id.Name == "ClusterConfig" && isLeatOrUnknown(field.Type()) {
		id.Name = "Config"
		r.renamed = true
	}
}

// isLeatOrUnknown reports whether t, or what it points to, is a type of leat, or one that the upgrade has removed.
func isLeatOrUnknown(t types.Type) bool {
	if pointer, ok := t.(*types.Pointer); ok {
		t = pointer.Elem()
	}
	if named, ok := t.(*types.Named); ok {
		return named.Obj().Pkg().Path() == leat
	}
	return t == types.Typ[types.Invalid]
}

// symbolOf returns the name that e selects from an imported package, or the zero symbol.
func (r *rewriter) symbolOf(e ast.Expr) symbol {
	selector, ok := e.(*ast.SelectorExpr)
	if !ok {
		return symbol{}
	}
	pkg, ok := selector.X.(*ast.Ident)
	if !ok {
		return symbol{}
	}
	if _, isVariable := r.info.Uses[pkg].(*types.Var); isVariable {
		return symbol{}
	}
	return symbol{r.imports[pkg.Name], selector.Sel.Name}
}

// needsPointer reports whether the Config.Cluster at c is read, and not yet by the code for the interface.
func (r *rewriter) needsPointer(c *astutil.Cursor) bool {
	switch parent := c.Parent().(type) {
	case *ast.AssignStmt:
		return !slices.Contains(parent.Lhs, c.Node().(ast.Expr))
	case *ast.UnaryExpr: // its address
		return false
	case *ast.TypeAssertExpr:
		return false
	case *ast.CallExpr:
		return r.symbolOf(parent.Fun) != configOf
	}
	return true
}

// refer returns an expression for s, and notes that the file needs its package.
func (r *rewriter) refer(s symbol, at token.Pos) ast.Expr {
	if r.needed[s.pkg] == "" {
		r.needed[s.pkg] = r.nameFor(s.pkg)
	}
	return &ast.SelectorExpr{X: &ast.Ident{NamePos: at, Name: r.needed[s.pkg]}, Sel: &ast.Ident{NamePos: at, Name: s.name}}
}

// nameFor returns the name under which the file imports a package, or else a name that is free.
func (r *rewriter) nameFor(pkg string) string {
	for name, imported := range r.imports {
		if imported == pkg {
			return name
		}
	}
	name := path.Base(pkg)
	taken := r.imports[name] != "" || r.scope.Lookup(name) != nil
	for node := range ast.Preorder(r.file) {
		if id, ok := node.(*ast.Ident); ok && id.Name == name {
			taken = true
		}
	}
	if taken {
		return "leat" + name
	}
	return name
}
