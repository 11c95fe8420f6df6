//go:build !linux

package diskfs

import "io"

func lockWithDir(name string) (io.Closer, error) { return lock(name) }

func shareParent(_ string, file io.Closer) (io.Closer, error) { return file, nil }
