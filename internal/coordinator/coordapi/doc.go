// Package coordapi serves Kafka's group and transaction APIs by translating requests into
// coordinator calls.
package coordapi
