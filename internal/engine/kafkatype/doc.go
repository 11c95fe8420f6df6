// Package kafkatype has the values and errors that the Kafka listener exchanges with the engines and the server of dialed
// Logs: error codes, placements, config entries and handed-over connections. Those packages import it instead of package kafka.
package kafkatype
