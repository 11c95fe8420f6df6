// Package queue is the state machine of a share partition: one share group's state in one partition
// (KIP-932). It only computes. The caller supplies the time, the stored keys and the partition's
// records, and stores the writes.
//
// # State
//
// A share partition stores what is unfinished: a cursor, from which no record has been read, and an
// item for each unfinished record below it. A slow record therefore blocks no other. An item is in
// exactly one place:
//
//   - an acquisition lock, with up to 63 others that a member acquired in the same request;
//   - the available, suspect, delayed or dead list;
//   - the line of its key, behind an unfinished record with the same key.
//
// Only the head, the locks, the holds and some lines are in memory. A record that is unfinished outside a
// lock is copied into the share partition, once, so it does not depend on the log.
//
// # Steps
//
// The partition's leader works in steps, one at a time: Begin, any number of operations, End. End
// returns one Write, which the store applies atomically if Write.Sequence is still the stored
// sequence. No result of the step may be reported before that Write is durable. After an error from
// End, or a Write that was rejected or has an unknown outcome, the leader must Load the state again.
//
// A step has a limited size. While Continues is true, the leader runs further steps without requests.
//
// A step without a Write does not prove that its caller still leads. A renewal is such a step.
//
// # Fairness
//
// Available, due and unread records are served round-robin, and each of the three is served oldest first. Timestamps
// play no part, because producers choose them.
//
// # Order by key
//
// With Config.OrderByKey, one record of a key is deliverable at a time, in offset order, also across
// retries. A delayed record joins its key's line when it is due. Records without a key have no order.
//
// # Poison records
//
// A delivery is lost if its lock expires or its member dies. A record that was lost twice, or once
// and is on its last attempt, is a suspect. A request acquires at most one suspect, and only if it
// asks for one, so the records that were acquired with a poison record do not die with it.
//
// # Acknowledging in a transaction
//
// Hold stores a hold, which keeps records in their locks until the transaction ends. The store
// deletes HoldKey with the transaction's end and, on a commit, atomically stores the same value under
// ReceiptKey. The next step finishes the records of a receipt. If a Write has a hold whose
// transaction has already ended, the store must reject the Write or abort the hold.
//
// Dead letters are moved exactly once in the same way: AcquireDead, then Hold in the transaction that
// produces them.
//
// # Redriving
//
// A redrive returns dead records to the share partition, and adds nothing to the log. The action Stage copies them
// into a lock, whose last item is a witness without a record. The transaction that finishes their dead letters
// accepts the witness, which makes the records due. Any other end of the witness forgets them.
//
// Versions up to 0.6.0 see an ordinary lock, and deliver its records when it ends. They may thus repeat a job whose
// redrive was interrupted, but lose none.
//
// # Operating on records
//
// List describes the unfinished records in one state, and Act changes one of them. An action is an operation of a step,
// like an acknowledgement, so only one of the two can finish a record. Select applies an action to all records with a state
// or a key, in steps that each visit a page.
//
// # Keys
//
// Keys are relative to a prefix that the store chooses. Their numbers are 8 bytes, big-endian. Every
// value begins with a version byte, 1, and its numbers are varints.
//
//	0                       head: sequence, epoch, exists, cursor, floor, deleted before, last ID,
//	                        the lengths of the four lists, items in lines, lines, locks
//	1 | lock ID             member ID, flags (embedded, and those of Presence), items
//	2 | offset              copy: timestamp, leader epoch, key, value, header count, headers
//	3 | sequence | offset   available item
//	4 | sequence | offset   suspect item
//	5 | due time | offset   delayed item, or item in backoff
//	6 | sequence | offset   dead item that has not been moved
//	7 | key hash            line: the numbers of its first item and after its last
//	7 | key hash | number   item in the line
//	8 | hold ID             hold: pairs of lock ID and offset
//	9 | hold ID             receipt: the same
//	10 | offset             the due time of a delayed item that has had an attempt
//	11                      summary of those: sequence, count, the position of their rebuild
//	12 | offset             mark: kind, due time
//	13                      recent actions: pairs of ID and state, or of ID and the JSON of a Selected
//	14                      the offset from which the queue needs the tombstones of a compacted topic
//
// Versions up to 27ad065 ignore the keys from 10 on.
//
// An item is its offset as a difference from the value's previous item, delivery count, losses and
// flags, then the first 16 bytes of its key's SHA-256 and its last error, if its flags say so.
package queue
