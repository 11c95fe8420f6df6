// Package e2e tests a Log through its public API: process kills, power losses, shutdown under load,
// background maintenance and the Kafka listener. It contains only tests.
package e2e
