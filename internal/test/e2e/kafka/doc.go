// Package kafka tests a Log's Kafka listeners, with real clients and raw requests, and the client with which nodes call each other.
// In the tested packages, these tests would make go test compile all their importers a second time.
package kafka
