package leattest

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// checkLeaks fails the test if a goroutine that starts after this call outlives the cleanups that
// are registered after it.
func checkLeaks(t testing.TB) {
	t.Helper()
	var before goleak.Option
	unreadable := readStacks(func() { before = goleak.IgnoreCurrent() })
	t.Cleanup(func() {
		t.Helper()
		if isParallel(t) {
			return
		}
		var leak error
		if unreadable == nil {
			unreadable = readStacks(func() { leak = goleak.Find(before) })
		}
		if unreadable != nil {
			t.Logf("leattest: goroutine leak check skipped: %v", unreadable)
		} else if leak != nil {
			t.Errorf("leattest: goroutine leak: %v", leak)
		}
	})
}

// readStacks runs a call of goleak, and returns the first line of its panic. goleak v1.3.0 panics if
// any goroutine has more than 100 frames, because it cannot parse the line for the omitted ones.
func readStacks(call func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			line, _, _ := strings.Cut(fmt.Sprint(r), "\n")
			err = errors.New(line)
		}
	}()
	call()
	return nil
}

// isParallel reports whether the finished test t runs in parallel with other tests. It relies on
// t.Setenv, which panics in parallel tests.
func isParallel(t testing.TB) (yes bool) {
	defer func() { yes = recover() != nil }()
	t.Setenv("PATH", os.Getenv("PATH")) // value unchanged
	return false
}
