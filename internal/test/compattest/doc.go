// Package compattest tests storage compatibility: data written by a release must open intact in
// every later release. testdata holds data directories written by releases, along with their
// expected contents. The tests open them and read everything.
//
// A data directory NAME is stored as two files in testdata/RELEASE:
//
//	NAME.tar.zst     the directory; for a cluster, one directory per node ID
//	NAME.jsonl.zst   its contents as read by that release: a header line, then one
//	                 line per topic, record and group; see contents
//
// The directories of b91b3f9 also hold a table, transactions, users, an ACL and a quota, and
// "backup" is a Checkpoint of its cluster. NAME.json summarizes them; see features_test.go.
//
// Those of 27ad065 hold typed rows with deadlines, a table position, an expected offset and a queue;
// see jobs_and_rows_test.go.
//
// From 27ad065 on, releases also have "queues", a standalone directory of format 5 with a record in
// each state of a queue; see queues_test.go.
//
// From 1792ccf on, testdata/RELEASE/buckets has a plain and an encrypted bucket. Each has two epochs, with snapshots,
// a log, value log batches and tiered segments; see bucket_test.go.
//
//	NAME.tar.zst             the objects, and their writer's directory, which has format 8
//	NAME.jsonl.zst           the newest contents
//	NAME.earlier.jsonl.zst   the contents at a time in the first epoch
//
// testdata/08a06da/killed has what kill -9 left of two Logs and a cluster during commits: directories, buckets and a
// mirror's target, with a paused queue, schedules and mirror checkpoints; see killed_test.go. Those in
// testdata/dbcaf15/killed also have a stored policy, a correction of the clock and an interrupted erasure.
//
// testdata/cfe0057/killed has encrypted directories, salvaged ones, and Logs with and without a chosen retention; see
// choices_test.go. testdata/cf791dd/killed has aggregates, ordered codecs, cursors and a stored requirement of authentication;
// see aggregates_test.go.
//
// To add a release, check out its commit, run
//
//	make stored RELEASE=v1.2.3
//
// and commit the new files. The tests pick them up automatically. Never regenerate the files of a
// release.
//
// The package contains only tests. Two of them are steps of tools/upgrade.sh.
package compattest
