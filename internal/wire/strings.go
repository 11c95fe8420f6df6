package wire

// String returns the value of a nullable string, or "" for null.
func String(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// Nullable is the inverse of String: it returns nil for "".
func Nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
