package clockguard

import "time"

// Slept returns how long the machine has been suspended since it booted, or 0 if the system does not report that.
func Slept() time.Duration {
	d, _ := systemSleep()
	return d
}
