// Package cli has what all commands of leat share: usage errors and hints, output that is safe for a terminal, and the
// layout of the help.
package cli
