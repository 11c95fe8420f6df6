// Package storetype has the values and errors of the store: the batches that go in and come out, rows, and the conditions
// of updates. Features import it instead of package store, and so compile without Pebble.
package storetype
