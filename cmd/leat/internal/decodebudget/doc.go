// Package decodebudget bounds the memory of the records that kgo has decoded and a command has not yet polled.
package decodebudget
