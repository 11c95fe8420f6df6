package goroutine

import (
	"bytes"
	"fmt"
)

// PanicError is a recovered panic of a function that the program has supplied.
type PanicError struct {
	Callback string // the function's name in the API, such as OnRevoked
	Value    any
	Stack    []byte // set for Update and Process functions; nil for other callbacks, which are short
}

func (e *PanicError) Error() string {
	text := fmt.Sprintf("leat: %s function panicked: %v", e.Callback, e.Value)
	if e.Stack != nil {
		text += "\n\n" + string(bytes.TrimSpace(e.Stack))
	}
	return text
}
