// Package topic tests topics and their maintenance: retention, compaction and disk space.
// It uses the public API and contains only tests.
package topic
