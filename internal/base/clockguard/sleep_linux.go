package clockguard

import (
	"time"

	"golang.org/x/sys/unix"
)

// systemSleep returns how long the machine has been suspended since it booted.
func systemSleep() (d time.Duration, known bool) {
	var awake, total unix.Timespec
	if unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &total) != nil {
		return 0, false
	}
	return time.Duration(total.Nano() - awake.Nano()), true
}
