// Package repair has a node's corrupt replicas rebuilt from the other replicas, and reports repairs to
// the Log. Its goroutine limits the rate of rebuilds, and raises an alarm if the disk appears to be
// failing.
package repair
