// Package serve is the broker of "leat serve". A Config holds its flags. Configure completes them from the environment and
// the config file (sources*.go), translating a Kafka server.properties (properties*.go). Run opens the Log and serves its
// listeners, the console, metrics and probes.
package serve
