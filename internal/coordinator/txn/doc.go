// Package txn is the transaction coordinator: it decides who may use a transactional id, which
// partitions its transaction writes to, and whether that is committed or aborted. It runs on the node
// that leads the id's partition of __transaction_state.
//
// # Nouns
//
// A transactional id belongs to a program, however often it restarts. [Coordinator.InitProducerID]
// gives its process a [Producer]: a producer id, under which partitions know it, and an epoch. Every
// new process gets a higher epoch, and partitions refuse the batches of lower ones: it fences.
//
// A transaction is what a producer writes to some partitions, to be read all or not at all. A marker
// in each of them ends it: commit or abort.
//
// # Who calls what
//
//	a program begins          InitProducerID
//	it writes to a partition  AddPartitions by the client, then Verify by the partition's leader
//	  second version          AddPartitionsBefore by the partition's leader
//	it commits offsets        the same with the group's partition of __consumer_offsets
//	it commits or aborts      End
//	a node leads a partition  Load, and Unload when it no longer does
//	the cluster is copied     Hold
//
// The two versions of the protocol are told apart by the request, never by the state: clients of both
// may follow each other, also within a transaction. The first (transaction.version below 2) has one
// epoch for all transactions of a process. In the second (KIP-890) each has its own, so that no
// request or batch can come so late that it takes part in the next one.
//
// # States
//
//	state             InitProducerID        AddPartitions   End                      when time runs out
//	Empty, Complete…  next epoch → Empty    → Ongoing       see below                idle: forgotten
//	Ongoing           aborts, ErrConcurrent more partitions → Prepare… or Complete…  fenced and aborted
//	Prepare…          ErrConcurrent         ErrConcurrent   ErrConcurrent; if it was
//	                                                        the other way, ErrState
//
// If nothing is open, End answers in the second version by the request's epoch. Last is what the same
// client had before, and so a retry:
//
//	state           abort, current  abort, last        commit, current  commit, last
//	Empty           next epoch      ErrProducerFenced  ErrState         ErrProducerFenced
//	CompleteAbort   next epoch      the same answer    ErrState         ErrState
//	CompleteCommit  next epoch      ErrState           ErrState         the same answer
//
// In the first the epoch has to be the state's, the same result again is no error, and Empty is
// ErrState. An epoch is fenced by the next, of which there are 32,767: then a new producer id follows.
//
// # Guarantees
//
// What a call answers is durable. Requests of a partition of __transaction_state are serial, and all
// that arrive while a write is under way share the next one.
//
// The markers of a transaction are all alike. Where the [Log] can it stores them and the end of the
// transaction in one commit. Else the outcome is durable first (Prepare…), then come the markers, then
// Complete…: from the first on nothing changes it, and whoever coordinates next writes the markers that
// are missing.
//
// A crash at any point leaves what a client can go on with: it asks again, and a retry is known as one.
// Open transactions go on too; their timeout begins anew.
//
// # Limits
//
// 100,000 transactional ids in a partition of __transaction_state, 10,000 partitions in a transaction:
// [Options]. What exceeds them is refused with [ErrLimit].
//
// # Caveats
//
// A process that was fenced by a timeout may go on by aborting, in the second version: it gets the epoch
// that it was fenced with, as with Kafka. Not so if another process has asked for the id: Kafka 4.1 lets
// the former one go on until that has asked again.
//
// Partitions are remembered by name, as in Kafka's records: if a topic is deleted and made anew in the
// middle of a transaction, the new one gets a marker too.
//
// # The records
//
// They are Kafka's, so that its tools can read them, in a compacted topic. The first two bytes are the
// version. Integers are big-endian; a string is an int16 length and the bytes; a compact one (c) has its
// length plus one as a varint, a compact array likewise, 0 being null.
//
//	key, TransactionLogKey 0: transactionalId string
//	value, TransactionLogValue 1:
//	  producerId int64, epoch int16, timeoutMs int32, state int8,
//	  c-array of (topic c-string, partitions c-array of int32, tags), null if Empty,
//	  lastUpdateMs int64, startMs int64,
//	  tags {0: previousProducerId int64, 1: nextProducerId int64, 2: transaction.version int16,
//	        10000: lastEpoch int16}
//
// The tag 10000 is ours, Kafka skips it: with it a client's retry is known after the coordinator has
// changed, too. Version 0 of the value, without tags and compact forms, is read too. A key of
// another version is passed over; a record that cannot be decoded is a [CorruptError], and the partition
// is not served.
//
// # Bytes and concurrency
//
// Requests are not kept or changed. Lists of partitions in answers are shared and not to be changed. All
// methods may be called concurrently. Goroutines: one for each loaded partition that has ids, and one for
// each transaction whose markers are being written apart; Unload and Close wait for them.
package txn
