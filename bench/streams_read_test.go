package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/test/procs"
)

// streamReaderChild names the process that reads streams. It has neither the heap nor the caches of the process that filled the store.
const streamReaderChild = "stream-reader"

type streamReadRequest struct {
	Config         streamConfig
	Streams        int
	WarmUp, Period time.Duration
}

// measureReads opens the closed store in a new process, which reads random streams one at a time.
func (f *filledStreams) measureReads(b *testing.B) {
	must(b, warmPageCache(f.Dir))
	request, err := json.Marshal(streamReadRequest{f.streamConfig, len(f.keys), scaled(streamWarmUp), scaled(streamPeriod)})
	must(b, err)
	output, err := procs.Start(b, streamReaderChild, string(request)).Output()
	must(b, err)
	var metrics map[string]float64
	must(b, json.Unmarshal([]byte(output), &metrics))
	for unit, value := range metrics {
		b.ReportMetric(value, unit)
	}
}

// warmPageCache reads the files below dir. The other systems' fills may have displaced them.
func warmPageCache(dir string) error {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, file)
		return errors.Join(err, file.Close())
	})
}

// runStreamReader is the main function of the child process. It prints its metrics as JSON.
func runStreamReader(c *procs.Child) (err error) {
	var req streamReadRequest
	if err := json.Unmarshal([]byte(c.Args[0]), &req); err != nil {
		return err
	}
	begin := time.Now()
	store, err := req.Config.open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if _, err := readStreamsFor(store, req.Streams, 0); err != nil {
		return err
	}
	opening := time.Since(begin)
	if _, err := readStreamsFor(store, req.Streams, req.WarmUp); err != nil {
		return err
	}

	cpuBefore, err := selfCPUTime()
	if err != nil {
		return err
	}
	begin = time.Now()
	reads, err := readStreamsFor(store, req.Streams, req.Period)
	if err != nil {
		return err
	}
	elapsed := time.Since(begin)
	cpuAfter, err := selfCPUTime()
	if err != nil {
		return err
	}
	resident, err := ResidentBytes()
	if err != nil {
		return err
	}
	report, err := json.Marshal(map[string]float64{
		"open-ms":     float64(opening) / float64(time.Millisecond),
		"read-ns":     float64(elapsed) / float64(reads),
		"read-cpu-ns": float64(cpuAfter-cpuBefore) / float64(reads),
		"RSS-MiB":     float64(resident) / (1 << 20),
	})
	if err != nil {
		return err
	}
	return c.Say("%s", report)
}

// readStreamsFor reads random streams for a period, and returns their number, which is at least 1.
func readStreamsFor(store streamStore, streams int, period time.Duration) (int, error) {
	deadline := time.Now().Add(period)
	for reads := 1; ; reads++ {
		key := streamKey(rand.IntN(streams))
		events := 0
		if err := store.read(key, func([]byte) { events++ }); err != nil {
			return 0, err
		}
		if events != streamLength {
			return 0, fmt.Errorf("stream %s has %d events, want %d", key, events, streamLength)
		}
		if !time.Now().Before(deadline) {
			return reads, nil
		}
	}
}
