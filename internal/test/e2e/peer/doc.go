// Package peer tests the client with which nodes call each other, against fake peers and a Log.
// It contains only tests. In the tested package, they would make go test compile all its importers a second time.
package peer
