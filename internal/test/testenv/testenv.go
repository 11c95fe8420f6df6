// Package testenv selects one of two test levels.
//
// The gate is a plain go test: quick, with fixed seeds. The soak sets LEAT_SOAK=1, which adds the
// slow tests and the full sizes, and LEAT_SEED, which replaces the seeds. CONTRIBUTING.md describes
// both.
package testenv

import (
	"context"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

const (
	soakEnv    = "LEAT_SOAK"
	seedEnv    = "LEAT_SEED"
	encryptEnv = "LEAT_ENCRYPT"

	// parallelTests exceeds the CPU count of a small machine, because tests with sockets mostly
	// wait.
	parallelTests = 4

	// In the gate, the garbage collector runs rarely until the process nears its 1 GiB limit.
	gateGCPercent   = 400
	gateMemoryLimit = 512 << 20
)

// Main runs a package's tests with rapid's seed set to Seed, unless -rapid.seed is given. It fails
// if the tests leave goroutines behind, and it does not return. It also raises the default of -parallel,
// and in the gate it limits the heap.
func Main(m *testing.M, leaks ...goleak.Option) {
	setDefault("test.parallel", parallelTests)
	if f := flag.Lookup("rapid.seed"); f != nil && f.DefValue == "0" {
		setDefault(f.Name, Seed())
	}
	flag.Parse()
	if !Soak() && flag.Lookup("test.bench").Value.String() == "" {
		debug.SetGCPercent(gateGCPercent)
		debug.SetMemoryLimit(gateMemoryLimit)
	}
	goleak.VerifyTestMain(m, leaks...)
}

// setDefault sets a flag before the command line is parsed.
func setDefault(name string, value any) {
	if err := flag.Lookup(name).Value.Set(fmt.Sprint(value)); err != nil {
		panic(err)
	}
}

// Soak reports whether LEAT_SOAK is non-empty.
func Soak() bool { return os.Getenv(soakEnv) != "" }

// Keys returns a key if LEAT_ENCRYPT is non-empty, and otherwise nil. The tests of faults encrypt their directories with it.
func Keys() [][]byte {
	if os.Getenv(encryptEnv) == "" {
		return nil
	}
	return [][]byte{[]byte("a key of 32 bytes, only in tests")}
}

// Encryption is Keys as a leat.KeySource.
func Encryption() func(context.Context) ([][]byte, error) {
	if Keys() == nil {
		return nil
	}
	return func(context.Context) ([][]byte, error) { return Keys(), nil }
}

// SoakOnly skips the test in the gate. The reason says why the test is slow or depends on chance.
func SoakOnly(t testing.TB, reason string) {
	t.Helper()
	if !Soak() {
		t.Skipf("needs %s=1: %s", soakEnv, reason)
	}
}

// GateRuns leaves the repetitions of a scenario to the soak. In the gate, it skips the subtest t unless the name of t ends
// with one of names.
func GateRuns(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if strings.HasSuffix(t.Name(), "/"+strings.ReplaceAll(name, " ", "_")) {
			return
		}
	}
	SoakOnly(t, "repeats the scenario")
}

// NeedsCluster skips the test on a 32-bit platform, which has no clustering.
func NeedsCluster(t testing.TB) {
	t.Helper()
	if strconv.IntSize == 32 {
		t.Skip("clustering needs a 64-bit platform")
	}
}

// Sequential marks a slow test that calls the code under test from one goroutine. The gate runs it
// only without the race detector, which makes it about seven times slower and has little to find.
func Sequential(t testing.TB) {
	t.Helper()
	SkipUnderRace(t, "sequential")
}

// SkipUnderRace skips the test in the gate's run with the race detector.
func SkipUnderRace(t testing.TB, reason string) {
	t.Helper()
	if raceDetector && !Soak() {
		t.Skipf("needs %s=1 under the race detector: %s", soakEnv, reason)
	}
}

// Size returns the value for the current level.
func Size[T any](gate, soak T) T {
	if Soak() {
		return soak
	}
	return gate
}

// Seed returns LEAT_SEED, or 1 if that is not set. It panics if the variable is not a positive number.
func Seed() uint64 {
	text := os.Getenv(seedEnv)
	if text == "" {
		return 1
	}
	seed, err := strconv.ParseUint(text, 10, 63)
	if err != nil || seed == 0 {
		panic(fmt.Sprintf("%s=%q is not a positive number", seedEnv, text))
	}
	return seed
}
