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
	// Type is not embedded: its promoted MethodByName would make the linker keep every exported method of the program.
	Type        reflect.Type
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
	omission         error // of encoding
	unread           error // of decoding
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
	if m := methodOf(use{t.Type, true}, unmarshalers); m != nil && t.Type.Kind() != reflect.Pointer { // a decoded value is addressable
		mayIgnoreMembers := m.name != "UnmarshalText" && t.Type != reflect.TypeFor[time.Time]()
		s.decodesItself = s.decodesItself || mayIgnoreMembers
		s.unread = cmp.Or(s.unread, m.checkPromoted(t.Type, nil))
	}
	switch kind, m := t.Type.Kind(), methodOf(t, marshalers); {
	case kind == reflect.Interface:
		s.hasInterface = true
	case kind == reflect.Pointer:
		l.elem = s.visit(use{t.Type.Elem(), true})
	case m != nil:
		l.encodesItself = true
		s.omission = cmp.Or(s.omission, m.checkPromoted(t.Type, nil))
	case kind == reflect.Slice, kind == reflect.Array:
		l.elem = s.visit(use{t.Type.Elem(), kind == reflect.Slice || t.addressable})
	case kind == reflect.Map:
		s.visit(use{Type: t.Type.Key()})
		l.elem = s.visit(use{Type: t.Type.Elem()})
	case kind == reflect.Struct:
		s.visitStruct(l)
	}
	return l
}

func (s *survey) visitStruct(l *layout) {
	fields := fieldsOf(field{use: l.use}, nil)
	if l.Type.Size() > 0 && !slices.ContainsFunc(fields, func(f field) bool { return f.role == stored || f.role == skipped }) {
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

// checkPromoted returns an error if t inherits m, and has fields beside the embedded one. A struct that embeds a time.Time,
// for example, inherits the methods that encode and decode only the time. enclosing has the types that embed t.
func (m *marshaler) checkPromoted(t reflect.Type, enclosing []reflect.Type) (err error) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t.Kind() != reflect.Struct || slices.Contains(enclosing, t) || m.isDeclaredBy(t) {
		return nil
	}
	for embedded := range t.Fields() {
		hasMethod := embedded.Type.Implements(m.iface) || reflect.PointerTo(embedded.Type).Implements(m.iface)
		if !embedded.Anonymous || !hasMethod {
			continue
		}
		for _, f := range fieldsOf(field{use: use{Type: t}}, nil) {
			if f.index[0] != embedded.Index[0] && (f.role == stored || f.role == hollow) {
				return fmt.Errorf("would omit the field %s of %v, which inherits %s from its embedded %v: give the embedded field a name, or declare that method",
					f.path, t, m.name, embedded.Type)
			}
		}
		err = cmp.Or(err, m.checkPromoted(embedded.Type, append(enclosing, t)))
	}
	return err
}

// member returns the layout of a struct's member and true, if the struct declares it. Like encoding/json, it ignores the case
// if no name matches exactly. For a map, a slice or an array, it returns the layout of the elements. A nil layout is unknown.
func (l *layout) member(name string) (_ *layout, declared bool) {
	switch {
	case l == nil:
		return nil, false
	case l.Type.Kind() == reflect.Pointer:
		return l.elem.member(name)
	}
	i := slices.IndexFunc(l.members, func(f field) bool { return f.name == name })
	if i < 0 {
		i = slices.IndexFunc(l.members, func(f field) bool { return strings.EqualFold(f.name, name) })
	}
	if i < 0 {
		return l.elem, false
	}
	return l.members[i].layout, true
}

// fieldsOf returns the fields of a struct, with those of the structs that JSON embeds in it. enclosing has the structs that
// embed parent.
func fieldsOf(parent field, enclosing []reflect.Type) (fields []field) {
	enclosing = append(enclosing, parent.Type)
	for sf := range parent.Type.Fields() {
		tag := sf.Tag.Get("json")
		name, options, _ := strings.Cut(tag, ",")
		f := field{use: use{sf.Type, parent.addressable}, name: cmp.Or(name, sf.Name), options: options}
		f.path = strings.TrimPrefix(parent.path+"."+sf.Name, ".")
		f.index = slices.Concat(parent.index, sf.Index)
		inner := f
		if f.Type.Kind() == reflect.Pointer {
			inner.use = use{f.Type.Elem(), true}
		}
		isStruct := inner.Type.Kind() == reflect.Struct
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
			needsMethod := methodOf(use{inner.Type, true}, marshalers) != nil && !slices.ContainsFunc(promoted, func(g field) bool { return g.role == stored })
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
	isLeaf := func(l *layout) bool { return l.elem == nil && l.members == nil && l.Type.Kind() != reflect.Interface }
	if !v.IsValid() || isLeaf(l) || (l.elem != nil && isLeaf(l.elem)) {
		return
	}
	switch l.Type.Kind() {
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

// marshaler is an interface by which a type encodes or decodes itself.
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

// unmarshalers are in JSON's order of precedence.
var unmarshalers = []marshaler{
	{"UnmarshalJSONFrom", reflect.TypeFor[json.UnmarshalerFrom](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalJSONFrom") }},
	{"UnmarshalJSON", reflect.TypeFor[json.Unmarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalJSON") }},
	{"UnmarshalText", reflect.TypeFor[encoding.TextUnmarshaler](), func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("UnmarshalText") }},
}

// methodOf returns the candidate that JSON calls for t, or nil.
func methodOf(t use, candidates []marshaler) *marshaler {
	for i, m := range candidates {
		if t.Type.Implements(m.iface) || (t.addressable && reflect.PointerTo(t.Type).Implements(m.iface)) {
			return &candidates[i]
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
