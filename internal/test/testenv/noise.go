package testenv

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
)

// Noise returns n bytes that depend only on n and the seed, and do not compress. A test that fills a disk, or counts on the
// size or the layout of files, needs such values.
func Noise(n int, seed ...any) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8(sha256.Sum256(fmt.Appendln(nil, seed...))).Read(b) // never fails
	return b
}
