// Package links tests a cluster with default timeouts over cut, distant and saturated links, and on disks that are
// all slow. The tests run on virtual time, and log the figures of the failure modes in docs/reference/cluster.md.
package links
