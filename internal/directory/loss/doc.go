// Package loss tells the owner of a closed, damaged directory what is lost, and accepts that loss. It implements
// leat.Salvage.
//
// db.Salvage restores what can be restored, on a copy. This package then accepts the rest in that copy, and names it:
//
//	loss                     acceptance
//	a shard's only replica   gets a new Raft state, which has its applied entries
//	a hole                   becomes batches that have only the records of a table's rows
//	a replica's table rows   are built from the batches
//	transaction state        ends the open transactions of a standalone Log
//	a queue's state          starts at the log start offset
//
// Each step needs those above it. A dry run takes the same steps and discards the copy, so it reports and fails alike.
//
// A replica whose shard has another voter is only reported. The cluster replaces it.
//
// A group whose records are all lost is named by the coordinator's copy of the names, or by its stored config.
//
// The state of a queue leaves no trace when it is lost. The queues that should have state are those that the stored group
// configs or __consumer_offsets name. A node can therefore miss a Kafka share group whose coordinator partition it lacks.
// That group's members cannot fetch from the partition until an administrator resets its offsets.
package loss
