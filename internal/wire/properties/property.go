package properties

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// Type is the data type of a config value (KIP-569). The numbers are those of the protocol.
type Type int8

// The types that this package's properties use.
const (
	Boolean Type = 1
	String  Type = 2
	Int     Type = 3
	Long    Type = 5
	Double  Type = 6
	List    Type = 7
)

// A Property defines a config property of Kafka or leat.
type Property struct {
	Name string
	Type Type
	// Node is the node property that provides the default of a topic or group property, or "" if
	// there is none.
	Node string
	// Doc is a short description of the property.
	Doc string

	// Text is true if leat stores the property as a string, without a typed setting. Default is
	// then its value when unset.
	Text    bool
	Default string
	// Idle is true for a Text property that has no effect.
	Idle bool
	// Old is true if Kafka 4.3 lacks the property, because it was removed earlier or added later. It is described only where
	// it is set.
	Old bool
	// Sensitive is true if the property is described without its value.
	Sensitive bool

	lo, hi  int64    // range of a number; both 0 if unbounded
	clamped bool     // see Clamp
	only    []string // allowed values; nil allows any
	because string   // why other values are rejected
	check   func(value string) (rule string)
}

// ignoredDoc is appended to the documentation of an Idle property.
const ignoredDoc = " leat stores and reports this property, but it has no effect."

// Documentation returns Doc, with a note appended for an Idle property.
func (p *Property) Documentation() string {
	if p.Idle {
		return p.Doc + ignoredDoc
	}
	return p.Doc
}

// Normal normalizes a value as Kafka does: numbers in their shortest form, and lists without
// spaces. A value that is invalid for the type is only trimmed.
func (p *Property) Normal(value string) string {
	value = strings.TrimSpace(value)
	switch p.Type {
	case Boolean:
		if lower := strings.ToLower(value); lower == "true" || lower == "false" {
			return lower
		}
	case Int, Long:
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			return strconv.FormatInt(n, 10)
		}
	case Double:
		if f, err := strconv.ParseFloat(value, 64); err == nil && !math.IsInf(f, 0) && f == f {
			return javaDouble(f)
		}
	case List:
		return strings.Join(Split(value), ",")
	}
	return value
}

// Check returns "" for a valid value, and otherwise the violated rule, worded to follow the
// property's name in an error. Properties that are not Idle are validated by the code that uses
// them.
func (p *Property) Check(value string) (rule string) {
	value = p.Normal(value)
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case p.only != nil && !slices.Contains(p.only, value):
		rule = "must be " + strings.Join(p.only, " or ")
		if p.because != "" {
			rule += ": " + p.because
		}
		return rule
	case p.Type == Boolean && value != "true" && value != "false":
		return "must be true or false"
	case (p.Type == Int || p.Type == Long) && err != nil:
		return "must be an integer"
	case p.Type == Int && (n < math.MinInt32 || n > math.MaxInt32):
		return "must be a 32-bit integer"
	case p.lo < p.hi && n < p.lo:
		return fmt.Sprintf("must be at least %d", p.lo)
	case p.lo < p.hi && n > p.hi:
		return fmt.Sprintf("must be at most %d", p.hi)
	case p.Type == Double:
		if _, err := strconv.ParseFloat(value, 64); err != nil {
			return "must be a number"
		}
	}
	if p.check != nil {
		return p.check(value)
	}
	return ""
}

// Clamp lowers a value to the property's maximum, if earlier versions had none. Programs may still set
// such a value.
func (p *Property) Clamp(value string) string {
	if n, err := strconv.ParseInt(p.Normal(value), 10, 32); err == nil && p.clamped && n > p.hi {
		return strconv.FormatInt(p.hi, 10)
	}
	return value
}

// Split returns the trimmed, non-empty elements of a comma-separated list.
func Split(list string) (elements []string) {
	for e := range strings.SplitSeq(list, ",") {
		e = strings.TrimSpace(e)
		if e != "" {
			elements = append(elements, e)
		}
	}
	return elements
}

// javaDouble formats a number as Java does, so that it compares equal to Kafka's output: with at
// least one fractional digit, and with an exponent below 1e-3 and from 1e7 up.
func javaDouble(f float64) string {
	if abs := math.Abs(f); abs != 0 && (abs < 1e-3 || abs >= 1e7) {
		digits, exponent, _ := strings.Cut(strconv.FormatFloat(f, 'E', -1, 64), "E")
		if !strings.Contains(digits, ".") {
			digits += ".0"
		}
		sign := ""
		if exponent[0] == '-' {
			sign = "-"
		}
		return digits + "E" + sign + strings.TrimLeft(exponent, "+-0")
	}
	s := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(s, ".") {
		s += ".0"
	}
	return s
}

// table indexes properties by name.
type table map[string]*Property

func index(list []Property) table {
	t := make(table, len(list))
	for i := range list {
		t[list[i].Name] = &list[i]
	}
	return t
}

func (p Property) atLeast(lo int64) Property { return p.within(lo, math.MaxInt64) }

func (p Property) within(lo, hi int64) Property {
	p.lo, p.hi = lo, hi
	return p
}

func (p Property) clamp() Property {
	p.clamped = true
	return p
}

func (p Property) allow(because string, values ...string) Property {
	p.only, p.because = values, because
	return p
}

func (p Property) withCheck(check func(value string) (rule string)) Property {
	p.check = check
	return p
}

// withDefault sets the property's value when unset.
func (p Property) withDefault(value string) Property {
	p.Default = value
	return p
}

func (p Property) old() Property {
	p.Old = true
	return p
}

// used defines a property that takes effect in leat.
func used(name string, t Type, node, doc string) Property {
	return Property{Name: name, Type: t, Node: node, Doc: doc}
}

// stored defines a property whose value leat stores as a string.
func stored(name string, t Type, value, node, doc string) Property {
	return Property{Name: name, Type: t, Node: node, Doc: doc, Text: true, Default: value}
}

// ignored defines a stored property that has no effect.
func ignored(name string, t Type, value, node, doc string) Property {
	p := stored(name, t, value, node, doc)
	p.Idle = true
	return p
}
