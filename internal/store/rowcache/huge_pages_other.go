//go:build !linux

package rowcache

func wantHugePages[T byte | uint64]([]T) {}
