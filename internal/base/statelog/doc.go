// Package statelog logs ongoing faults, such as an unreachable node, once when they begin and once
// when they end, with their duration and count, however often a retry loop hits them in between.
package statelog
