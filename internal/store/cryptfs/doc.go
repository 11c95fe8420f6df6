// Package cryptfs encrypts the files of a data directory. It is the lowest layer of the file system, so the layers above it
// see the same bytes and sizes as without it.
//
// It provides secrecy against someone who reads the disk. It does not authenticate the contents: that would need whole blocks,
// and the fsyncs of a write-ahead log end anywhere. The checksums of the layers above detect accidents.
//
// # Keys
//
// The user's key seals the directory's data keys, and each file's key derives from a data key. A rotation seals the data keys
// with another key, so it rewrites no data. It also adds a data key for later files, which an earlier copy of the directory lacks.
//
// Two key files have the same contents, and each repairs the other:
//
//	magic 8 | id of the user's key 8 | nonce 12 | data keys, oldest first, 32 each | tag 16 | CRC-32 4
//
//	key id       HKDF-SHA256(user's key, no salt, "leat key id"), as in an encrypted bucket
//	sealing key  HKDF-SHA256(user's key, no salt, "leat directory keys"), for AES-256-GCM; magic and id are the associated data
//
// The CRC tells a damaged file from a wrong key.
//
// # Files
//
// A file is empty, or has a header and then its contents in AES-256-CTR. The counter is the index of the block.
//
//	magic 8 | index of the data key 8 | id of the writing FS 16 | random 16 | check 16
//
//	file key and check  HKDF-SHA256(data key, the first 48 bytes as the salt, "leat file key"), 32 and 16 bytes
//
// Integers are big-endian. Nothing depends on a file's name, so links and renames need no bookkeeping.
//
// A power loss before the first fsync can leave an invalid header. Such a file reads as zeros, so that the layers above tell a torn
// write from corruption as they do without encryption. The price is that a damaged header loses its whole file.
//
// # Key streams
//
// CTR reveals the XOR of two texts that are encrypted at the same offset with the same key. Three rules prevent that:
//
//   - Write begins a new header, whatever the file held. That covers recycled write-ahead logs.
//   - WriteAt never changes bytes. It can append, fill a gap, or repeat what is there.
//   - Only the FS that began a file adds to it. After a crash or a restored disk snapshot, a file may be shorter than it has
//     been, so a later process cannot know which part of the key stream is unused.
//
// They do not cover a snapshot of a virtual machine that includes its memory, because the same process then continues twice.
package cryptfs
