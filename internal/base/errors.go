package base

import (
	"fmt"
	"path"
	"reflect"
	"unicode/utf8"
)

// AsPublic implements the As method of an error that mirrors one of the root package, which internal packages
// cannot import. It sets target if that points to a type of the root package to which err converts. No two of
// those types have the same fields.
func AsPublic(err error, target any) bool {
	from, to := reflect.ValueOf(err), reflect.ValueOf(target).Elem()
	if to.Kind() != reflect.Pointer || to.Type().Elem().PkgPath() != rootPackage() || !from.CanConvert(to.Type()) {
		return false
	}
	to.Set(from.Convert(to.Type()))
	return true
}

// rootPackage returns the import path of the root package, two levels above this one.
func rootPackage() string { return path.Dir(path.Dir(reflect.TypeFor[Offset]().PkgPath())) }

// quotedBytesMax limits how much of a user-supplied value an error message quotes.
const quotedBytesMax = 64

// QuoteShort quotes s for an error message, truncating it to quotedBytesMax bytes at a rune
// boundary.
func QuoteShort(s string) string {
	if len(s) <= quotedBytesMax {
		return fmt.Sprintf("%q", s)
	}
	end := quotedBytesMax
	for end > quotedBytesMax-utf8.UTFMax && !utf8.RuneStart(s[end]) {
		end--
	}
	return fmt.Sprintf("%q... (%d bytes)", s[:end], len(s))
}
