// Package checkpoint copies the data of the whole cluster from one node, by adapting the cluster to
// backup.Source. It also serves the calls of a node that makes such a copy. No goroutine outlives its
// call.
package checkpoint
