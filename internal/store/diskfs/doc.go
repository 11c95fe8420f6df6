// Package diskfs provides the file system layers between a store and its disk, each a Pebble
// vfs.FS: fail-stop handling of write errors, retries of transient errors, write buffering and
// file locks. It also creates and syncs directories durably, and has an in-memory file system that can
// lose power.
package diskfs
