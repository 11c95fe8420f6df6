package testenv

import (
	"runtime"
	"strings"
	"testing"
	"time"
)

// AwaitLocking waits until a function is blocked on a mutex, which only the goroutine stacks
// reveal.
func AwaitLocking(t *testing.T, function string) {
	t.Helper()
	stacks := make([]byte, 4<<20)
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		for one := range strings.SplitSeq(string(stacks[:runtime.Stack(stacks, true)]), "\n\n") {
			if strings.Contains(one, function) && strings.Contains(one, "sync.(*Mutex).Lock") {
				return
			}
		}
	}
	t.Fatalf("%s does not block on a mutex", function)
}
