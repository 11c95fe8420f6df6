//go:build !linux

package clockguard

import "time"

// Slept returns 0, because the system does not report how long it was suspended. A sleep then looks like a step.
func Slept() time.Duration { return 0 }
