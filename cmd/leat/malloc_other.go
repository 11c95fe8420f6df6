//go:build !linux || !cgo

package main

// tuneMalloc does nothing without glibc.
func tuneMalloc() {}
