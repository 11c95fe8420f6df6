//go:build !linux

package bucket

// renameNoReplace gives a file the name to, unless that name is taken. The name from may remain.
func renameNoReplace(from, to string) error { return link(from, to) }
