package recordbatch

import "hash/crc32"

// Checksum distinguishes a record from one that takes its offset after a restore. The positions of tables and the
// checkpoints of mirrors store it, so it must not change.
func Checksum(timestamp int64, key, value []byte) uint32 {
	return crc32.Update(crc32.Update(uint32(timestamp), crc32.IEEETable, key), crc32.IEEETable, value)
}
