package adminclient

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"

	"github.com/leatlog/leat/internal/table/keyshape"
)

// KeyEncoding is how a user writes the key of a row.
type KeyEncoding string

// The key encodings. Auto follows the table's key shape, and is Text without one. Base64 is the standard one with
// padding, as in the key_base64 of JSON output.
const (
	AutoKeys   KeyEncoding = "auto"
	TextKeys   KeyEncoding = "text"
	HexKeys    KeyEncoding = "hex"
	Base64Keys KeyEncoding = "base64"
)

// Validate returns an error if e is not one of the encodings.
func (e KeyEncoding) Validate() error {
	if e != AutoKeys && e != TextKeys && e != HexKeys && e != Base64Keys {
		return fmt.Errorf("%q must be auto, text, hex or base64", string(e))
	}
	return nil
}

// Keys returns the converter for a table with a shape. Only AutoKeys uses the shape.
func (e KeyEncoding) Keys(shape keyshape.Shape) Keys {
	if e != AutoKeys {
		shape = keyshape.Shape{}
	}
	return Keys{e, shape}
}

// Keys converts the keys of one table to and from text. Its errors are worded to follow the text.
type Keys struct {
	Encoding KeyEncoding
	Shape    keyshape.Shape
}

// IsText reports whether the text of a key is its bytes.
func (k Keys) IsText() bool {
	return k.Encoding != HexKeys && k.Encoding != Base64Keys && !k.Shape.Converts()
}

// Key returns the key that text stands for. The key is not nil.
func (k Keys) Key(text string) (key []byte, err error) {
	switch k.Encoding {
	case HexKeys:
		key, err = hex.DecodeString(text)
	case Base64Keys:
		key, err = base64.StdEncoding.DecodeString(text)
	default:
		return ParseKey(k.Shape, text)
	}
	if err != nil {
		return nil, fmt.Errorf("is not valid %s", k.Encoding)
	}
	return key, nil
}

// ParseKey returns the key that a user has typed for a topic with a shape. JSON gets the spacing and the escapes that
// leat.JSONCodec writes, because a program finds a row only under those bytes.
func ParseKey(shape keyshape.Shape, text string) ([]byte, error) {
	if shape.String() != keyshape.JSON {
		return shape.Key(text)
	}
	key := jsontext.Value(text)
	// Format fails for a prefix, and for an older key that is not JSON. It then leaves the text as it was typed.
	_ = key.Format(jsontext.EscapeForHTML(true), jsontext.EscapeForJS(true))
	return key, nil
}

// Prefix is like Key, but also accepts the leading fields of a tuple, or no text.
func (k Keys) Prefix(text string) ([]byte, error) {
	if k.Shape.Converts() {
		return k.Shape.Prefix(text)
	}
	if k.Shape.String() == keyshape.JSON { // ParseKey escapes only a whole key
		var escaped bytes.Buffer
		json.HTMLEscape(&escaped, []byte(text))
		text = escaped.String()
	}
	return k.Key(text)
}

// Bound is like Prefix for an end of a range.
func (k Keys) Bound(text string) ([]byte, error) {
	if k.Shape.Converts() {
		return k.Shape.Bound(text)
	}
	return k.Key(text)
}

// Format is the inverse of Key, except that it keeps the spelling of JSON.
func (k Keys) Format(key []byte) string {
	switch k.Encoding {
	case HexKeys:
		return hex.EncodeToString(key)
	case Base64Keys:
		return base64.StdEncoding.EncodeToString(key)
	}
	return k.Shape.Format(key)
}
