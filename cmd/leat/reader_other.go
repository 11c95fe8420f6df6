//go:build !unix

package main

import "io"

// watchReader returns nil: on this platform only a write detects a closed pipe.
func watchReader(io.Writer) func() bool { return nil }
