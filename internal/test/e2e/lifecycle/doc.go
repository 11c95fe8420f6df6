// Package lifecycle tests opening, closing and copying a Log, how several processes share its directory, and its behavior
// after process kills, power losses, corruption and a full or slow disk.
// It uses the public API and contains only tests.
package lifecycle
