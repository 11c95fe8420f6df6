// Package damage tests a Log with a damaged file, for every combination of place, fault, finder and topology.
//
//   - A place is a part of a file: the first, middle or last block, the index or the footer. Its row is the type of the
//     file, and for an sstable also the key kind and the level. The test fails if a key kind or a file type has no row.
//   - A fault is a flipped bit, a bad sector, a single read error, a truncation or the removal of the file.
//   - A finder is what reads the place first. Open finds the faults of a closed directory. For the other finders, the
//     fault occurs while the Log is running.
//   - A topology says which nodes are damaged, and which other copies exist.
//
// A case is named like standalone/index-L0.1/first/sector/scrub, where the number selects one of the row's files.
//
// # Checks
//
//  1. The process survives, and no call stalls without an alert.
//  2. Nothing wrong or deleted is returned, and no offset is reused.
//  3. The missing data equals the report of leat.Salvage, and nothing is missing if a copy has survived.
//  4. Writes, commits, jobs, retention, an erasure and a drain succeed afterwards, with the fault still in place.
//  5. A crash at any fsync of a salvage changes none of this. The names of these cases end in /crash-N.
//
// Two faults in one shard have to pass only the first two checks, unless both are holes.
//
// The host reopens a Log after ErrStorageFailed. The owner does only what the manual asks for, and accepts a loss only
// where the row says that it is unavoidable.
//
// # Running it
//
// The workload runs once for each image, which holds the files of all nodes. A case copies an image to in-memory disks, and
// runs on virtual time in a child process. A combination does not exist if the finder never reads the place. The case with
// the single read error finds that out, and the other faults of that combination are then left out.
//
// A standalone Log has the cases of every file. In a cluster, the seed selects one file of the row for each part and finder.
// The crashes cover one file of each row: at every fsync of a standalone Log, and at every 16th of a cluster node.
//
// With LEAT_ENCRYPT=1 the directories are encrypted, which adds the row keyfile and the part header.
//
// The gate runs a seeded sample, and the soak runs all cases. Images differ slightly from run to run, so keep them with
// -leat.images to repeat a failure:
//
//	go test ./internal/test/damage -leat.images /tmp/images -leat.cases '^standalone/index-'
//	go test ./internal/test/damage -leat.images /tmp/images -leat.cases 'leader/blob.1/last/flip/reader' -leat.logs
package damage
