// Package producers holds what a partition knows about its idempotent and transactional producers
// (KIP-98), and decides which batches it accepts.
//
// A Table has, for each producer, its epoch, the sequences of its last five batches, its open
// transaction and its last marker. Admit checks a batch against the table, and Track records a batch
// that was stored. The table is restored from a snapshot (Encode and Decode) and the index entries
// that follow the snapshot.
//
// A Table is deterministic: replicas that make the same calls admit the same batches, evict the same
// producers and encode the same snapshot, whatever their version. It reads no clock, does no I/O and
// starts no goroutines.
//
// One goroutine at a time may use a Table, except that any goroutine may call PeekTransaction.
package producers
