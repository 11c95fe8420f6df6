// Package records tests the Producer, the Consumer and consumer groups.
// It uses the public API and contains only tests.
package records
