// Package faultdisk provides an in-memory disk with fault injection for tests. It simulates loss of
// unsynced data on power failure, a full disk, failing or hanging fsyncs, file descriptor
// exhaustion, bit flips, bad sectors, and rollback to an earlier state. It has Windows' rules for
// open files; see [Mem].
//
//	d := faultdisk.New(seed)
//	... // a program uses d.FS()
//	d.Crash(0) // power loss: all unsynced data is lost
//	... // the program restarts on d.FS()
//
// An FS is valid for one boot. Leftover goroutines of a crashed program may keep using its FS, but
// their writes are not visible to later boots.
package faultdisk
