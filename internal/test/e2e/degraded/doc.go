// Package degraded tests a cluster with default timeouts beside a sick or dead node, over cut, distant and saturated links, and
// on disks that are all slow. The tests run on virtual time. With -v, they print the figures of docs/reference/cluster.md.
package degraded
