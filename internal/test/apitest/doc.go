// Package apitest maintains docs/api.txt, a listing of the exported API of the module's public
// packages, so that every API change is visible in review.
//
// The package contains only tests. After an intended change, regenerate the listing and commit it
// with the change:
//
//	make api
//
// Every package that is not a command, an example or internal counts as public, except raftmeta and replication, so
// new packages are listed automatically. If an exported name is an alias of an internal type, the listing includes
// that type and its methods, since users call them.
//
// testdata has the listing of the last release. Each of its names must keep its type, unless the test lists it as broken.
package apitest
