package testlog

import (
	"crypto/rand"
	"fmt"
	"os"
	"runtime/pprof"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
)

const (
	// ownerLabel is the pprof label that distinguishes the Logs of one New or NewCluster from all others.
	ownerLabel = "leat.test"
	// exitPauseMax ends the backoff with which the check waits for goroutines that are about to exit.
	exitPauseMax = time.Second
)

// CheckLeaks fails the test if a goroutine of a Log that is opened with cfg outlives the cleanups that are registered
// after this call. A goroutine inherits the labels of its creator, so those of Pebble, Raft and callbacks count too.
func CheckLeaks(t testing.TB, cfg *leat.Config) {
	t.Helper()
	owner := rand.Text()
	seam.Of(cfg).Labels = []string{ownerLabel, owner}
	t.Cleanup(func() {
		t.Helper()
		if isParallel(t) {
			return
		}
		stacks, err := stacksOf(owner)
		for pause := time.Millisecond; len(stacks) > 0 && pause < exitPauseMax; pause *= 2 {
			time.Sleep(pause)
			stacks, err = stacksOf(owner)
		}
		if err != nil {
			t.Errorf("leattest: listing goroutines: %v", err)
		} else if len(stacks) > 0 {
			t.Errorf("leattest: goroutine leak:\n%s", strings.Join(stacks, "\n\n"))
		}
	})
}

// stacksOf returns the stacks of an owner's goroutines.
func stacksOf(owner string) ([]string, error) {
	var profile strings.Builder
	err := pprof.Lookup("goroutine").WriteTo(&profile, 1)
	label := fmt.Sprintf("%q:%q", ownerLabel, owner)
	return slices.DeleteFunc(strings.Split(profile.String(), "\n\n"), func(s string) bool { return !strings.Contains(s, label) }), err
}

// isParallel reports whether the finished test t runs in parallel with other tests. It relies on
// t.Setenv, which panics in parallel tests.
func isParallel(t testing.TB) (yes bool) {
	defer func() { yes = recover() != nil }()
	t.Setenv("PATH", os.Getenv("PATH")) // value unchanged
	return false
}
