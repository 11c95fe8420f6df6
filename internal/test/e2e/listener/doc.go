// Package listener tests package kafka as the listener of a Log, with real clients and raw requests.
// It contains only tests. In the tested package, they would make go test compile all its importers a second time.
package listener
