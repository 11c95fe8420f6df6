package goroutine

import (
	"bytes"
	"runtime"
	"strconv"
)

// ID identifies a running goroutine. Zero means unknown. A later goroutine may get the same ID, so
// forget an ID before its goroutine exits.
type ID uint64

// fromStack implements Current without assembly. It parses the first line of the stack trace,
// "goroutine 18 [running]:", which takes about a microsecond for each frame. If a future Go version
// changes that line, fromStack returns 0 and deadlocks go undetected.
func fromStack() ID {
	var buf [40]byte
	line, ok := bytes.CutPrefix(buf[:runtime.Stack(buf[:], false)], []byte("goroutine "))
	if !ok {
		return 0
	}
	digits, _, _ := bytes.Cut(line, []byte(" "))
	n, err := strconv.ParseUint(string(digits), 10, 64)
	if err != nil {
		return 0
	}
	return ID(n)
}
