package serve

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	// gcPercentMin is the usual GOGC of serve. Nearly all of the heap is record batches, which contain no pointers and whose
	// buffers the listener reuses. Collecting this often is then cheap, and uses a sixth less memory than 50.
	gcPercentMin = 25
	// Share groups and Raft allocate for each record or request. While collections are expensive, GOGC allows
	// garbageBytes, under the default memory budget, but does not exceed gcPercentMax.
	gcPercentMax, garbageBytes = 200, 24 << 20
	// The cores that the collector must use for GOGC to rise, and to return.
	gcCoresHigh, gcCoresLow = 0.1, 0.01
	// gcSampleSeconds is the least time over which they are measured.
	gcSampleSeconds = 0.1
)

// gcTuner sets GOGC by the cost of the recent collections.
type gcTuner struct {
	garbageBytes int
	percent      int
	last         gcSample
}

// gcSample has the totals at the end of a collection.
type gcSample struct {
	availableSeconds, cpuSeconds float64 // the integral of GOMAXPROCS over time, and the collector's part
	liveBytes                    uint64
	procs                        int // GOMAXPROCS, which changes with a container's CPU limit
}

// startGCTuner tunes GOGC until the process ends. It runs after each collection, so an idle process pays nothing.
func startGCTuner(garbageBytes int) {
	debug.SetGCPercent(gcPercentMin)
	(&gcTuner{garbageBytes, gcPercentMin, readGCSample()}).collected()
}

func (t *gcTuner) collected() {
	if before := t.percent; t.note(readGCSample()) != before {
		debug.SetGCPercent(t.percent)
	}
	runtime.AddCleanup(new([32]byte), (*gcTuner).collected, t) // too large to share its allocation with a live object
}

// note returns the GOGC that follows a sample.
func (t *gcTuner) note(s gcSample) (percent int) {
	elapsed := (s.availableSeconds - t.last.availableSeconds) / float64(s.procs)
	if elapsed < gcSampleSeconds {
		return t.percent
	}
	if cores := (s.cpuSeconds - t.last.cpuSeconds) / elapsed; cores < gcCoresLow {
		t.percent = gcPercentMin
	} else if cores > gcCoresHigh || t.percent > gcPercentMin {
		t.percent = int(min(max(100*uint64(t.garbageBytes)/max(1, s.liveBytes), gcPercentMin), gcPercentMax))
	}
	t.last = s
	return t.percent
}

func readGCSample() gcSample {
	m := []metrics.Sample{{Name: "/cpu/classes/total:cpu-seconds"}, {Name: "/cpu/classes/gc/total:cpu-seconds"}, {Name: "/gc/heap/live:bytes"}}
	metrics.Read(m)
	return gcSample{m[0].Value.Float64(), m[1].Value.Float64(), m[2].Value.Uint64(), runtime.GOMAXPROCS(0)}
}
