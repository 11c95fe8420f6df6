// Package compattest holds the promise that what was stored by a release opens, whole, in
// every later one: testdata has directories that releases have written, with what is in
// them, and the tests open them and read everything.
//
// A directory NAME of a release is two files below testdata/RELEASE:
//
//	NAME.tar.zst     the directory, or those of all nodes of a cluster, one for each number
//	NAME.jsonl.zst   what it holds, as the release itself has read it: a line about the
//	                 directory, then one for each topic, record and group; see contents
//
// The directories of b91b3f9 also hold a table, transactions, users, an ACL and a quota, and
// "backup" is a Checkpoint of its cluster. NAME.json summarizes them; see features_test.go.
//
// To add those of the next release, run on its commit
//
//	make stored RELEASE=v1.2.3
//
// which writes them, and commit the files. Nothing else is to be done: the tests take what
// is there. Files of a release are never written anew.
//
// It has no code but its tests. One of them is a step of tools/upgrade.sh.
package compattest
