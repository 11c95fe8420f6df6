package jsoncodec

import (
	"cmp"
	"encoding"
	"encoding/json/v2"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"
)

// use is a type at one place in a value. JSON calls the methods of its pointer only if it is addressable.
type use struct {
	reflect.Type
	addressable bool
}

// layout is what JSON stores of a type.
type layout struct {
	use
	encodesItself bool
	elem          *layout // of a pointer, a slice, an array or a map
	members       []field // of a struct
}

// field is a field of a struct, or of a struct that is embedded in it.
type field struct {
	use
	path    string // such as Customer.ID
	index   []int
	role    role
	name    string // in JSON
	options string // of the tag
	layout  *layout
}

type role uint8

const (
	stored     role = iota
	skipped         // tagged "-"
	unexported      // and not tagged "-"
	hollow          // an embedded struct whose data JSON cannot reach
)

// survey is what is known about a type and all the types within it.
type survey struct {
	root             *layout
	seen             map[use]*layout
	omission         error
	partlyUnexported reflect.Type
	hasInterface     bool
	decodesItself    bool // a type has a method that may ignore members
}

func surveyOf(t reflect.Type) *survey {
	s := &survey{seen: make(map[use]*layout)}
	s.root = s.visit(use{Type: t})
	return s
}

func (s *survey) omits(format string, args ...any) {
	s.omission = cmp.Or(s.omission, fmt.Errorf(format, args...))
}

func (s *survey) visit(t use) *layout {
	if l := s.seen[t]; l != nil {
		return l
	}
	l := &layout{use: t}
	s.seen[t] = l
	pointer := reflect.PointerTo(t.Type)
	if pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) || pointer.Implements(reflect.TypeFor[json.UnmarshalerFrom]()) {
		s.decodesItself = s.decodesItself || t.Type != reflect.TypeFor[time.Time]()
	}
	switch kind, m := t.Kind(), marshalerOf(t); {
	case kind == reflect.Interface:
		s.hasInterface = true
	case kind == reflect.Pointer:
		l.elem = s.visit(use{t.Elem(), true})
	case m != nil:
		l.encodesItself = true
		s.checkPromoted(t, m)
	case kind == reflect.Slice, kind == reflect.Array:
		l.elem = s.visit(use{t.Elem(), kind == reflect.Slice || t.addressable})
	case kind == reflect.Map:
		s.visit(use{Type: t.Key()})
		l.elem = s.visit(use{Type: t.Elem()})
	case kind == reflect.Struct:
		s.visitStruct(l)
	}
	return l
}

func (s *survey) visitStruct(l *layout) {
	fields := fieldsOf(field{use: l.use}, nil)
	if l.Size() > 0 && !slices.ContainsFunc(fields, func(f field) bool { return f.role == stored || f.role == skipped }) {
		s.omits("would store %v as {}, because it has no exported fields: export them, implement json.Marshaler, "+
			"or use a pointer if only that implements it", l.Type)
	}
	for _, f := range fields {
		switch f.role {
		case unexported:
			s.partlyUnexported = cmp.Or(s.partlyUnexported, l.Type)
		case hollow:
			s.omits("would omit the embedded field %s of %v: give the field a name", f.path, l.Type)
		case stored:
			// Of several fields with one name, JSON keeps at most the least nested.
			if i := slices.IndexFunc(l.members, func(g field) bool { return g.name == f.name }); i >= 0 {
				s.omits(`would omit the field %s or %s of %v, because both have the JSON name %q: give one another name, or tag it json:"-"`,
					l.members[i].path, f.path, l.Type, f.name)
			}
			f.layout = s.visit(f.use)
			l.members = append(l.members, f)
		}
	}
}

// checkPromoted checks a type that JSON encodes with m. A struct that embeds a time.Time, for example, inherits the
// method that encodes only the time.
func (s *survey) checkPromoted(t use, m *marshaler) {
	if t.Kind() != reflect.Struct || m.isDeclaredBy(t.Type) {
		return
	}
	for embedded := range t.Fields() {
		hasMethod := embedded.Type.Implements(m.iface) || reflect.PointerTo(embedded.Type).Implements(m.iface)
		if !embedded.Anonymous || !hasMethod {
			continue
		}
		s.visit(use{embedded.Type, t.addressable})
		for _, f := range fieldsOf(field{use: t}, nil) {
			if f.index[0] != embedded.Index[0] && (f.role == stored || f.role == hollow) {
				s.omits("would omit the field %s of %v, which inherits %s from its embedded %v: give the embedded field a name, or declare that method",
					f.path, t.Type, m.name, embedded.Type)
			}
		}
	}
}

// fieldsOf returns the fields of a struct, with those of the structs that JSON embeds in it. enclosing has the structs that
// embed parent.
func fieldsOf(parent field, enclosing []reflect.Type) (fields []field) {
	enclosing = append(enclosing, parent.Type)
	for sf := range parent.Fields() {
		tag := sf.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		f := field{use: use{sf.Type, parent.addressable}, name: cmp.Or(name, sf.Name), options: options}
		f.path = strings.TrimPrefix(parent.path+"."+sf.Name, ".")
		f.index = slices.Concat(parent.index, sf.Index)
		inner := f
		if f.Kind() == reflect.Pointer {
			inner.use = use{f.Elem(), true}
		}
		isStruct := inner.Kind() == reflect.Struct
		switch {
		case tag == "-":
			f.role = skipped
		case !sf.IsExported() && !(sf.Anonymous && isStruct):
			if sf.Type.Size() == 0 {
				continue
			}
			f.role = unexported
		case !isStruct || name != "" || !(sf.Anonymous || options == "embed"):
			f.role = stored
		case slices.Contains(enclosing, inner.Type):
			f.role = hollow
		default:
			promoted := fieldsOf(inner, enclosing)
			// JSON calls no method of an embedded struct. That loses nothing of a sync.Mutex, but all of a time.Time.
			needsMethod := marshalerOf(use{inner.Type, true}) != nil && !slices.ContainsFunc(promoted, func(g field) bool { return g.role == stored })
			if !needsMethod {
				fields = append(fields, promoted...)
				continue
			}
			f.role = hollow
		}
		fields = append(fields, f)
	}
	return fields
}

// eachInterface calls fn with the value of each interface that JSON encodes as a part of v.
func (l *layout) eachInterface(v reflect.Value, fn func(any)) {
	isLeaf := func(l *layout) bool { return l.elem == nil && l.members == nil && l.Kind() != reflect.Interface }
	if !v.IsValid() || isLeaf(l) || (l.elem != nil && isLeaf(l.elem)) {
		return
	}
	switch l.Kind() {
	case reflect.Interface:
		fn(v.Interface())
	case reflect.Pointer:
		l.elem.eachInterface(v.Elem(), fn)
	case reflect.Struct:
		for i := range l.members {
			member, _ := v.FieldByIndexErr(l.members[i].index) // invalid behind a nil pointer
			l.members[i].layout.eachInterface(member, fn)
		}
	default:
		plain, ok := reflect.TypeAssert[map[string]any](v)
		if ok { // which fn walks without reflection
			fn(plain)
			return
		}
		for _, elem := range v.Seq2() {
			l.elem.eachInterface(elem, fn)
		}
	}
}

// marshaler is an interface by which a type encodes itself.
type marshaler struct {
	name  string // of its method
	iface reflect.Type
	// method passes a constant to MethodByName. With a variable, the linker would keep every exported method of the program.
	method func(reflect.Type) (reflect.Method, bool)
}

// marshalers are in JSON's order of precedence.
var marshalers = []marshaler{
	{"MarshalJSONTo", reflect.TypeFor[json.MarshalerTo](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSONTo") }},
	{"MarshalJSON", reflect.TypeFor[json.Marshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSON") }},
	{"AppendText", reflect.TypeFor[encoding.TextAppender](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("AppendText") }},
	{"MarshalText", reflect.TypeFor[encoding.TextMarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalText") }},
}

// marshalerOf returns the interface that JSON calls for t, or nil.
func marshalerOf(t use) *marshaler {
	for i, m := range marshalers {
		if t.Implements(m.iface) || (t.addressable && reflect.PointerTo(t.Type).Implements(m.iface)) {
			return &marshalers[i]
		}
	}
	return nil
}

// isDeclaredBy reports whether the method is t's own, and not promoted from an embedded field. Package reflect does not
// tell those apart, but a promoted method is a wrapper that the compiler has generated.
func (m *marshaler) isDeclaredBy(t reflect.Type) bool {
	method, ok := m.method(t)
	if !ok {
		method, _ = m.method(reflect.PointerTo(t))
	}
	pc := method.Func.Pointer()
	file, _ := runtime.FuncForPC(pc).FileLine(pc)
	return file != "<autogenerated>"
}
