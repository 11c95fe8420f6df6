// Package scenario defines the scenarios that every Kafka client runs against a node, and their
// report format. The programs of the Go clients share it.
//
// A program implements Client with its library and calls Main. It is configured through the
// environment (see Env) and reports on stdout, in lines that start with "@ ":
//
//	@ version v1.61.1                    the library's version
//	@ start gzip                         a scenario has started
//	@ ok gzip 31 note                    it passed, in 31 ms
//	@ fail gzip 31 reason
//	@ na gzip reason                     the library lacks the feature
//	@ progress 250                       acknowledged failover records
//	@ read 2 57                          a group read this partition and offset
//	@ committed 2 58                     the commit of this offset was acknowledged
//
// After its first 25 records, the failover scenario waits for stdin to be closed. This lets the
// driver inject a fault only once all clients are active.
//
// If LOGIN_CA is set, programs authenticate; see Login.
//
// All other output is informational. Programs in other languages follow the same rules and use the
// same records.
package scenario
