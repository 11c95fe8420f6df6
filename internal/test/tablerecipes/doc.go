// Package tablerecipes runs the code of docs/how-to/tables.md and docs/how-to/transactions.md, and the transaction of
// docs/how-to/streams.md, on a cluster with faults.
package tablerecipes
