// Package coordapi answers the requests that Kafka's clients send about groups, by a coordinator.
package coordapi
