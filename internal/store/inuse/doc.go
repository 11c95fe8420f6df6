// Package inuse adapts storage to Windows, where an open file cannot be removed, renamed or replaced, and neither can
// a directory above it. Wine applies the rule to every hard link of the file, and leat assumes that Windows may too.
//
// The file may be open in a virus scanner, in a backup agent, or in leat itself. An operation that fails for this
// reason has changed nothing, and a [Layer] continues in one of four ways:
//
//   - If its own readers have another link to the file open, it closes their handles during the removal.
//   - It removes an obsolete file later, in the background. After a restart that is the task of the file's owner,
//     as if a crash had preceded the removal.
//   - It creates a new file instead of recycling one.
//   - It retries any other operation for a limited time.
//
// leat waits up to 2 minutes for an exclusively locked file or a Raft snapshot's file, and can then report an I/O
// error.
package inuse
