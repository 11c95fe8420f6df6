package jsoncodec

import (
	"bytes"
	jsonv1 "encoding/json"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"sync"
)

// Codec converts values of the type T. It is safe for concurrent use.
type Codec[T any] struct {
	survey  *survey
	options json.Options
	strict  json.Options // also rejects unknown members
	dynamic sync.Map     // from the reflect.Type of a value in an interface to its *survey
}

// New returns the codec for T. The caller must not use it if Omission returns an error.
func New[T any]() *Codec[T] {
	c := &Codec[T]{survey: surveyOf(reflect.TypeFor[T]())}
	c.options = json.JoinOptions(jsonv1.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	if c.survey.hasInterface {
		c.options = json.JoinOptions(c.options, exactIntegers())
	}
	c.strict = json.JoinOptions(c.options, json.RejectUnknownMembers(true))
	return c
}

// Omission returns an error if JSON would omit exported fields of T. The error is worded to follow the name of T.
func (c *Codec[T]) Omission() error { return c.survey.omission }

// PartlyUnexported returns a struct within T that has an unexported field without the tag "-", or nil.
func (c *Codec[T]) PartlyUnexported() reflect.Type { return c.survey.partlyUnexported }

// Encode returns the JSON of v.
func (c *Codec[T]) Encode(v T) ([]byte, error) {
	boxed := any(v) // with a pointer to v, JSON would call other methods, and the stored bytes would change
	b, err := json.Marshal(boxed, c.options)
	if err == nil && c.survey.hasInterface { // Marshal has rejected cycles
		err = c.checkDynamic(boxed)
	}
	if err != nil {
		return nil, err
	}
	return b, nil
}

// checkDynamic returns an error if JSON omits exported fields of v, whose type is known only now.
func (c *Codec[T]) checkDynamic(v any) (err error) {
	switch v := v.(type) { // the usual types need no reflection
	case nil, bool, string, int, int64, float64:
		return nil
	case map[string]any:
		for _, member := range v {
			if err := c.checkDynamic(member); err != nil {
				return err
			}
		}
		return nil
	}
	t := reflect.TypeOf(v)
	cached, ok := c.dynamic.Load(t)
	if !ok {
		cached, _ = c.dynamic.LoadOrStore(t, surveyOf(t))
	}
	s := cached.(*survey)
	if s.omission != nil {
		return fmt.Errorf("a %v in an interface %w", t, s.omission)
	}
	if s.hasInterface {
		s.root.eachInterface(reflect.ValueOf(v), func(inner any) {
			if err == nil {
				err = c.checkDynamic(inner)
			}
		})
	}
	return err
}

// Decode returns the value that b encodes. It ignores unknown members.
//
// It fails if an inherited unmarshaler would leave fields of T unset. Omission does not report that, because Encode stores
// those fields, and a program may only write a T.
func (c *Codec[T]) Decode(b []byte) (v T, err error) {
	if c.survey.unread != nil {
		return v, fmt.Errorf("JSONCodec %w", c.survey.unread)
	}
	err = json.Unmarshal(b, &v, c.options)
	if err == nil {
		return v, nil
	}
	// Earlier releases stored invalid UTF-8 within a json.RawMessage. Such a value decodes without being altered.
	var raw T
	if jsonv1.Unmarshal(b, &raw) == nil {
		again, _ := jsonv1.Marshal(raw) // nil after an error
		if bytes.Equal(again, b) {
			return raw, nil
		}
	}
	return v, err
}

// DecodeWhole is Decode for a value that is known to have no unknown member. It returns false for any other value.
func (c *Codec[T]) DecodeWhole(b []byte) (v T, ok bool) {
	if c.survey.decodesItself || c.survey.unread != nil { // a method does not tell what it ignores
		return v, false
	}
	err := json.Unmarshal(b, &v, c.strict)
	return v, err == nil
}

// exactIntegers returns the option that decodes the numbers in an interface with parseNumber.
func exactIntegers() json.Options {
	// pointer is not an *any, which would miss the named interface types.
	return json.WithUnmarshalers(json.UnmarshalFromFunc(func(d *jsontext.Decoder, pointer any) error {
		v := reflect.ValueOf(pointer).Elem()
		if v.Kind() != reflect.Interface || v.NumMethod() > 0 || d.PeekKind() != '0' {
			return errors.ErrUnsupported // selects the default
		}
		text, err := d.ReadValue()
		if err != nil {
			return err
		}
		number, err := parseNumber(text)
		v.Set(reflect.ValueOf(number))
		return err
	}))
}

// parseNumber returns a float64, as encoding/json does, unless that would round an integer.
func parseNumber(text []byte) (any, error) {
	const exactMax = 1 << 53
	f, err := strconv.ParseFloat(string(text), 64)
	if (-exactMax < f && f < exactMax) || bytes.ContainsAny(text, ".eE") {
		return f, err
	}
	signed, err := strconv.ParseInt(string(text), 10, 64)
	if err == nil {
		return signed, nil
	}
	unsigned, err := strconv.ParseUint(string(text), 10, 64)
	if err == nil {
		return unsigned, nil
	}
	return jsonv1.Number(text), nil
}
