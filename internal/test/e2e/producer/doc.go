// Package producer tests the Producer.
// It uses the public API and contains only tests.
package producer
