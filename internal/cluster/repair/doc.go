// Package repair has a node's damaged replicas replaced, and reports repairs to the Log. A replica with holes keeps
// running until it has left its shard, and a lost one stays stopped. The package asks the controller to replace
// either, and asks again if that is refused. It stops the node if the disk appears to be failing. It also has a replica
// replaced that is stuck on a full disk with deleted data, and aborts the transactions that a salvage has left open.
package repair
