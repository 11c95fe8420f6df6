package leat

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"unicode/utf8"

	"github.com/leatlog/leat/internal/table/keyshape"
)

// checkOrdered returns the error of a range's method that needs the order of values, if c is known not to preserve it.
func (c Codec[T]) checkOrdered(topic, method string) error {
	if c.shape != keyshape.JSON {
		return nil
	}
	return topicError(topic, &ConfigError{Property: method, Value: "JSONCodec",
		Rule: "needs a codec that preserves order, such as StringCodec, IntCodec, FloatCodec, TimeCodec or TupleCodec"})
}

// bound encodes the argument of a method From or To, in a range with an encoded prefix. encode is as in Codec.prefix.
func (c Codec[T]) bound(topic, method string, v T, prefix []byte, encode func(T) ([]byte, error)) ([]byte, error) {
	b, err := encode(v)
	if err = cmp.Or(c.checkOrdered(topic, method), err); err != nil {
		return nil, err
	}
	switch {
	case bytes.HasPrefix(b, prefix):
		return b, nil
	case method == "From" && reflect.ValueOf(&v).Elem().IsZero(): // a loop over pages has no last key for its first page
		return prefix, nil
	default:
		return nil, topicError(topic, &ConfigError{Property: method, Value: fmt.Sprintf("%+v", v),
			Rule: "must start with the range's prefix: a bound is a whole key or value, so repeat the prefix in it"})
	}
}

// prefix encodes the arguments of a Prefix method. what is "key" or "value", and encode is c.Encode with the caller's errors.
func (c Codec[T]) prefix(topic, what string, leading []any, encode func(T) ([]byte, error)) ([]byte, error) {
	if c.tuple != nil {
		return c.tuple.prefix(what, leading)
	}
	var v T
	if len(leading) != 1 || !assign(reflect.ValueOf(&v).Elem(), leading[0]) {
		return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(leading), Rule: fmt.Sprintf("must be one %v, like the %s", reflect.TypeFor[T](), what)}
	}
	prefix, err := encode(v)
	if err == nil && c.breaksPrefix(v, prefix) {
		return nil, topicError(topic, &ConfigError{Property: "Prefix", Value: fmt.Sprint(v),
			Rule: "needs a " + what + " codec that preserves prefixes, such as StringCodec, BytesCodec or TupleCodec"})
	}
	return prefix, err
}

// breaksPrefix reports whether the longer keys that start with key are known not to start with its
// encoding, as after a length, a closing quote or a hash. A codec may preserve only the prefixes that end
// at a separator, so it tries each ASCII character. A codec that rejects such a key may preserve others.
func (c Codec[T]) breaksPrefix(key T, encoded []byte) (breaks bool) {
	if c.shape == keyshape.JSON {
		return true
	}
	defer func() { _ = recover() }() // a panic also rejects the key, which the caller did not choose
	v := reflect.ValueOf(&key).Elem()
	var extend func(suffix string)
	switch {
	case v.Kind() == reflect.String:
		start := v.String()
		extend = func(suffix string) { v.SetString(start + suffix) }
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Uint8:
		start := slices.Clip(v.Bytes())
		extend = func(suffix string) { v.SetBytes(append(start, suffix...)) }
	default:
		return false
	}
	for next := range byte(utf8.RuneSelf) {
		extend(string([]byte{next, next})) // a separator may be doubled, as in "::"
		if longer, err := c.encode(key); err != nil || bytes.HasPrefix(longer, encoded) {
			return false
		}
	}
	return true
}

// prefix encodes the leading fields of a tuple.
func (t tuple) prefix(what string, leading []any) (b []byte, err error) {
	if len(leading) > len(t) {
		return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(leading), Rule: fmt.Sprintf("must have at most %d fields, like the %s", len(t), what)}
	}
	for i, x := range leading {
		v := reflect.New(t[i].typ).Elem()
		if !assign(v, x) {
			return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprintf("%T(%[1]v)", x), Rule: fmt.Sprintf("must be a %v, like the %s's field %s", t[i].typ, what, t[i].name)}
		}
		b, err = t[i].append(b, v)
		if err != nil {
			return nil, &ConfigError{Property: "Prefix", Value: fmt.Sprint(x), Rule: "cannot be encoded: " + err.Error()}
		}
	}
	return b, nil
}

// assign sets v to x if Go would allow that, taking a string, an int or a float64 for an untyped constant.
func assign(v reflect.Value, x any) bool {
	s, isString := x.(string)
	n, isInt := x.(int)
	f, isFloat := x.(float64)
	switch {
	case x != nil && reflect.TypeOf(x).AssignableTo(v.Type()):
		v.Set(reflect.ValueOf(x))
	case isString && v.Kind() == reflect.String:
		v.SetString(s)
	case isInt && v.CanInt() && !v.OverflowInt(int64(n)):
		v.SetInt(int64(n))
	case isInt && v.CanUint() && n >= 0 && !v.OverflowUint(uint64(n)):
		v.SetUint(uint64(n))
	case isInt && v.CanFloat():
		v.SetFloat(float64(n))
	case isFloat && v.CanFloat() && !v.OverflowFloat(f):
		v.SetFloat(f)
	default:
		return false
	}
	return true
}
