// Package queue tests queues, workers and dead letters.
// It uses the public API and contains only tests.
package queue
