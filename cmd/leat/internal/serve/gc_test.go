package serve

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGCPercentFollowsTheCostOfCollections(t *testing.T) {
	tuner, sample := gcTuner{garbageBytes: 24 << 20, percent: gcPercentMin}, gcSample{}
	for i, step := range []struct {
		name           string
		seconds, cores float64
		liveMiB        uint64
		want           int
	}{
		{"moderate", 1, 0.05, 24, gcPercentMin},
		{"expensive", 1, 0.3, 24, 100},
		{"moderate with a larger heap", 1, 0.05, 48, 50},
		{"small heap", 1, 0.3, 1, gcPercentMax},
		{"large heap", 1, 0.3, 1000, gcPercentMin},
		{"too short to tell", 0.01, 1, 24, gcPercentMin},
		{"expensive again", 1, 0.3, 24, 100},
		{"idle", 120, 0.001, 24, gcPercentMin},
	} {
		procs := 1 << i // the CPU limit rises
		sample = gcSample{sample.availableSeconds + step.seconds*float64(procs), sample.cpuSeconds + step.seconds*step.cores, step.liveMiB << 20, procs}
		require.Equal(t, step.want, tuner.note(sample), step.name)
	}
}
