// Package adminclient implements the administrative operations that the CLI and the console share:
// describing clusters, groups and queues, listing and resetting offsets, calculating lag, fetching
// batches, redriving, reading tables, reading and deleting event streams, and reading and setting node
// properties. It uses only the Kafka protocol. Callers word their own advice and set the timeouts.
package adminclient

import "errors"

// ErrNoResult is returned when a response omits something that the request named.
var ErrNoResult = errors.New("missing from the broker's response")
