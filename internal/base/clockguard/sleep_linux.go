package clockguard

import (
	"time"

	"golang.org/x/sys/unix"
)

// Slept returns how long the machine has been suspended since it booted, or 0 if the system does not report that.
func Slept() time.Duration {
	var awake, total unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &awake); err != nil {
		return 0
	}
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &total); err != nil {
		return 0
	}
	return time.Duration(total.Nano() - awake.Nano())
}
