package topicconfig

import "reflect"

// FieldName returns the name of the Config field for a property, or "".
func FieldName(property string) string {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[Config]()) {
		var c Config
		switch v := reflect.ValueOf(&c).Elem().FieldByIndex(f.Index); {
		case v.Kind() == reflect.Bool:
			v.SetBool(true)
		case v.CanInt(), v.CanUint(), v.CanFloat():
			v.Set(reflect.ValueOf(1).Convert(f.Type))
		}
		if _, set := c.Given()[property]; set {
			return f.Name
		}
	}
	return ""
}
