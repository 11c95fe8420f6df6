package tuning

import (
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
		if v = v.FieldByName(name); !v.IsValid() {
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
