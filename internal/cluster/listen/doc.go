// Package listen serves a node's client addresses, with one goroutine for each. It stores their
// addresses and the authentication that they require in the metadata, and derives their TLS
// configuration.
package listen
