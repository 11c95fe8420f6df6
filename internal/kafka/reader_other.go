//go:build !unix

package kafka

// canWait is false: on this platform, idle connections hold a buffer.
const canWait = false

func readNow(uintptr, []byte) (n int, again bool, err error) { return 0, false, nil }
