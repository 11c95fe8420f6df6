// Package index tests secondary indexes: against a full scan under random writes and faults, and in the one scenario that each
// rule of package internal/table/index is for. The soak also removes each rule, and requires that its test fails.
package index
