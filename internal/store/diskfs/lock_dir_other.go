//go:build !linux

package diskfs

import "io"

func lockWithDir(name string) (io.Closer, error) { return lock(name) }
