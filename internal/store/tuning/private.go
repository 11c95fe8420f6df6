package tuning

import (
	"io"
	"reflect"

	"github.com/cockroachdb/pebble/v2"
)

// privateValue returns a nested field of a database as if it were exported, or the zero Value if there is none.
func privateValue(db *pebble.DB, path ...string) reflect.Value {
	v := reflect.ValueOf(db).Elem()
	for _, name := range path {
		if v.Kind() != reflect.Struct {
			return reflect.Value{}
		}
		v = v.FieldByName(name)
		if !v.IsValid() {
			return v
		}
	}
	return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
}

// privateField returns the address of a nested field, or nil if the database has none of that type.
func privateField[T any](db *pebble.DB, path ...string) (field *T) {
	if v := privateValue(db, path...); v.IsValid() {
		field, _ = v.Addr().Interface().(*T)
	}
	return field
}

// liveOptions returns the options that a database uses, or nil if it does not find them. pebble.Open copies its argument.
func liveOptions(db *pebble.DB) *pebble.Options {
	if o := privateField[*pebble.Options](db, "opts"); o != nil {
		return *o
	}
	return nil
}

// PinVersion returns the list of files, which stays valid until pin is closed. Its type is private, so the caller
// passes db.DebugCurrentVersion.
func PinVersion[V comparable](db *pebble.DB, current func() V) (version V, pin io.Closer, err error) {
	for err == nil {
		version = current()
		pin, err = db.NewIter(nil)
		if err != nil || version == current() {
			break
		}
		err = pin.Close()
	}
	return version, pin, err
}
