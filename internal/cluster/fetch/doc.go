// Package fetch reads partitions for a node's consumers: from the local replica if there is one, and
// otherwise, or at a batch that the local replica cannot read, from another node.
//
// One goroutine combines the remote reads into a bounded number of Fetch
// requests, each of which runs in its own goroutine. Prefetched data is bounded too.
package fetch
