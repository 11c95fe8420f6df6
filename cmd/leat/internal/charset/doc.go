// Package charset converts the input of leat produce to UTF-8, and never replaces an invalid byte silently.
package charset
