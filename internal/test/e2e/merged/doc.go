// Package merged tests that concurrent calls of Update cannot tell that they share a commit.
// It uses the public API and contains only tests.
package merged
