// Package tablerecipes runs the code of docs/tables.md and docs/transactions.md on a cluster with faults.
package tablerecipes
