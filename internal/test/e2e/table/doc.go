// Package table tests tables, indexes, transactions (Update, View and Process) and the typed API.
// It uses the public API and contains only tests.
//
// Indexes are tested against a full scan under random writes and faults, and in the one scenario that each rule of package
// internal/table/index is for. The soak also removes each rule, and requires that its test fails.
package table
