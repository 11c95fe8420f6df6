// Package consumer tests the Consumer and consumer groups.
// It uses the public API and contains only tests.
package consumer
