//go:build !linux

package clockguard

import "time"

// systemSleep reports that a sleep cannot be distinguished from a step.
func systemSleep() (d time.Duration, known bool) { return 0, false }
