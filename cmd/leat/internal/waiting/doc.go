// Package waiting tells the user why a command waits, and why it has given up.
//
// kgo retries most faults without a word. A [Reporter] watches the connections of a command's clients, and warns of faults
// that last. A [DialTracker] records the brokers that cannot be reached. Both add what they have seen to a timeout.
package waiting
