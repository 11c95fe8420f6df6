package load

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// statusMB returns a field of /proc/self/status, in units of 10^6 bytes.
func statusMB(field string) (float64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	return kib * 1024 / 1e6, err
}

func cpuTime() (time.Duration, error) {
	var u syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &u)
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), err
}

// diskBytes returns the allocated space below dir. reserve is that of the files that leat keeps for a full disk.
func diskBytes(dir string) (data, reserve int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		if bytes := info.Sys().(*syscall.Stat_t).Blocks * 512; strings.HasPrefix(info.Name(), "RESERVE") {
			reserve += bytes
		} else {
			data += bytes
		}
		return nil
	})
	return data, reserve, err
}
