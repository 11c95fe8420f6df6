package damage

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestEveryKeyKindHasARow(t *testing.T) {
	for kind := range byte(keys.Kinds) {
		require.Contains(t, kindRows, kind)
	}
}

func TestDamage(t *testing.T) {
	imagesDir := cmp.Or(*imagesFlag, t.TempDir())
	require.NoError(t, os.MkdirAll(imagesDir, 0o700))
	for _, tp := range topologies {
		t.Run(tp.name, func(t *testing.T) {
			if tp.replicas > 0 {
				testenv.NeedsCluster(t)
			}
			runAll(t, imagesDir, selectCases(tp, allCases(t, imagesDir, tp)))
		})
	}
}

// allCases returns the cases of a topology.
func allCases(t *testing.T, imagesDir string, tp topology) (cases []testCase) {
	images := make(map[bool]*image)
	for _, killed := range []bool{false, true} {
		images[killed] = loadImage(t, imagesDir, imageKey{tp.replicas, killed})
	}
	for _, r := range tp.rows() {
		if *logsFlag {
			for i, v := range tp.victims(images[r.killed], r) {
				t.Logf("%s.%d is %s on node %d: %d bytes, shards %v, parts %v", r.name, i+1, v.Path, v.node, len(v.Data), v.Shards, v.Parts)
			}
		}
		cases = append(cases, tp.cases(images[r.killed], r)...)
	}
	return cases
}

// selectCases applies the flags, or takes the gate's sample.
func selectCases(tp topology, cases []testCase) []testCase {
	pattern := regexp.MustCompile(*casesFlag)
	cases = slices.DeleteFunc(cases, func(c testCase) bool { return !pattern.MatchString(c.Name) })
	if *sampleFlag == 0 && (*casesFlag != "" || testenv.Soak()) {
		return cases
	}
	sample := cmp.Or(*sampleFlag, tp.gateCases)
	cases = slices.DeleteFunc(cases, func(c testCase) bool { return c.Unsampled })
	slices.SortFunc(cases, func(a, b testCase) int { return cmp.Compare(hash(a.Name), hash(b.Name)) })
	return cases[:min(sample, len(cases))]
}

// runAll runs cases, and reports the failures by cause.
func runAll(t *testing.T, imagesDir string, cases []testCase) {
	c := &child{t: t, imagesDir: imagesDir}
	defer c.close()
	unreached := make(map[string]bool)  // by group
	failed := make(map[string][]string) // by cause
	examples := make(map[string]string)
	var ran, probed int
	for _, tc := range cases {
		if unreached[tc.Group] {
			continue
		}
		if *logsFlag {
			t.Logf("%s: %+v", tc.Name, tc.Targets)
		}
		r := c.run(tc)
		if r.Unreached {
			probed++
			unreached[tc.Group] = tc.Fault == oneError || tc.CrashAt > 0
			continue
		}
		ran++
		if r.Failure != "" {
			cause := causeOf(r.Failure)
			failed[cause] = append(failed[cause], tc.Name)
			examples[cause] = cmp.Or(examples[cause], r.Failure)
			t.Logf("%s: %s", tc.Name, cause)
		}
		require.Less(t, tc.CrashAt, fsyncsMax-clusterCrashStride, "%s: the salvage has more fsyncs than there are cases", tc.Name)
	}
	c.close()
	t.Logf("%d cases and %d that do not exist took %v of CPU time", ran, probed, c.cpu.Round(time.Millisecond))
	causes := slices.SortedFunc(maps.Keys(failed), func(a, b string) int { return len(failed[b]) - len(failed[a]) })
	for _, cause := range causes {
		names := failed[cause]
		t.Errorf("%d cases: %s\nsuch as %s\n%.3000s", len(names), cause, strings.Join(names[:min(len(names), 4)], " "), examples[cause])
	}
}

var numbers = regexp.MustCompile(`(0x)?[0-9a-f]*[0-9][0-9a-f]*`)

// causeOf returns the start of a failure's text, without the numbers.
func causeOf(failure string) string {
	line, _, _ := strings.Cut(failure, "\n")
	line = numbers.ReplaceAllString(line, "N")
	return line[:min(len(line), 110)]
}
