// Package clustertest runs cluster nodes without a Log, on in-memory disks and an in-memory network, for
// the tests of their components. Use it in a synctest bubble, from an external test package.
package clustertest
