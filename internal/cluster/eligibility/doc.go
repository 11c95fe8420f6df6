// Package eligibility has the table that says what each node of a cluster may do.
//
// Package health observes the nodes and their links, and passes its findings to [Judge] about once a second. Every other
// package asks the resulting [Table], and never combines the findings itself. The table does not cover fencing, which is
// part of the metadata.
//
// Each node computes its own table, so two nodes may briefly disagree. The table is therefore advisory: it moves
// work away from a node, and no guarantee depends on it.
package eligibility
