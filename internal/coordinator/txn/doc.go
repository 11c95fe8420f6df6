// Package txn implements the transaction coordinator. It tracks which producer owns a transactional
// id, which partitions its transaction writes to, and whether the transaction commits or aborts. It
// runs on the node that leads the id's partition of __transaction_state.
//
// # Concepts
//
// A transactional id identifies an application across restarts. [Coordinator.InitProducerID] gives
// each process a [Producer]: a producer id, which identifies it to partitions, and an epoch. Every
// new process gets a higher epoch, which fences older processes because partitions reject batches
// with lower epochs.
//
// A transaction is a producer's atomic write to a set of partitions. It ends with a commit or abort
// marker in each partition.
//
// # Call sequence
//
//	producer starts           InitProducerID
//	it writes to a partition  AddPartitions by the client, then Verify by the partition's leader
//	  with TV2                AddPartitionsPlaced by the partition's leader
//	it commits offsets        the same with the group's partition of __consumer_offsets
//	it commits or aborts      End
//	a node leads a partition  Load, and Unload when it loses leadership
//	the cluster is backed up  Hold
//
// The request, not the stored state, determines the protocol version, so clients of both versions
// may follow each other, even within a transaction. TV1 (transaction.version below 2) uses one
// epoch for all transactions of a process. TV2 (KIP-890) uses a new epoch for each transaction, so
// that a late request or batch cannot become part of the next one.
//
// # States
//
//	state             InitProducerID        AddPartitions   End                      on timeout
//	Empty, Complete…  next epoch → Empty    → Ongoing       see below                idle id expires
//	Ongoing           aborts, ErrConcurrent more partitions → Prepare… or Complete…  fenced and aborted
//	Prepare…          ErrConcurrent         ErrConcurrent   ErrConcurrent; ErrState
//	                                                        for the opposite outcome
//
// With TV2 and no open transaction, the result of End depends on the request's epoch. "last" is the
// same client's previous epoch, which indicates a retry:
//
//	state           abort, current  abort, last        commit, current  commit, last
//	Empty           next epoch      ErrProducerFenced  ErrState         ErrProducerFenced
//	CompleteAbort   next epoch      same response      ErrState         ErrState
//	CompleteCommit  next epoch      ErrState           ErrState         same response
//
// With TV1 the epoch must be current, repeating the same outcome succeeds, and Empty yields
// ErrState. Each epoch fences the previous one. After 32,767 epochs a new producer id is assigned.
//
// # Guarantees
//
// Responses report only durable state. Requests to a partition of __transaction_state run serially,
// and those that arrive during a write share the next write.
//
// All markers of a transaction are identical. If the [Log] supports it, the markers and the
// transaction's final state are stored in one commit. Otherwise the outcome (Prepare…) is made
// durable first, then the markers, then Complete…. The outcome is final after the first step, and a
// later coordinator writes any missing markers.
//
// A client can continue after a crash at any point: it retries, and the coordinator recognizes the
// retry. Open transactions stay open, and their timeouts restart.
//
// # Limits
//
// By default a partition of __transaction_state holds 100,000 transactional ids, and a transaction
// spans 10,000 partitions; see [Options]. Requests that exceed a limit fail with [ErrLimit].
//
// # Caveats
//
// With TV2, a process that was fenced by a timeout may continue by aborting. As in Kafka, it gets
// the epoch that fenced it. It cannot continue if another process has requested the id, whereas
// Kafka 4.1 lets it continue until the new process retries.
//
// As in Kafka's records, partitions are tracked by topic name. If a topic is deleted and recreated
// during a transaction, the new topic also gets a marker.
//
// # Record format
//
// Records are stored in a compacted topic in Kafka's format, so Kafka's tools can read them. The
// first two bytes are the version. Integers are big-endian. A string is an int16 length followed by
// the bytes. A compact string or array (c-) starts with its length plus one as a varint, or 0 for
// null.
//
//	key, TransactionLogKey 0: transactionalId string
//	value, TransactionLogValue 1:
//	  producerId int64, epoch int16, timeoutMs int32, state int8,
//	  c-array of (topic c-string, partitions c-array of int32, tags), null if Empty,
//	  lastUpdateMs int64, startMs int64,
//	  tags {0: previousProducerId int64, 1: nextProducerId int64, 2: transaction.version int16,
//	        10000: lastEpoch int16}
//
// Tag 10000 is specific to leat, and Kafka skips it. It lets a new coordinator recognize a client's
// retry. Value version 0, which has no tags or compact types, is also read. Keys of other versions
// are skipped. A record that cannot be decoded causes a [CorruptError], and the partition is not
// served.
//
// # Ownership and concurrency
//
// Requests are neither retained nor modified. Partition lists in responses are shared and must not
// be modified. All methods are safe for concurrent use. There is one goroutine for each loaded
// partition that has ids, and one for each transaction whose markers are being written separately.
// Unload and Close wait for them.
//
// # Expiry
//
// An idle transactional id does not expire while its producer has an open transaction.
package txn
