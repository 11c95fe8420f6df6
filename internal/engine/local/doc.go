// Package local connects the interfaces of package engine to this node's store. The engines and their upkeep import it, and
// features do not.
package local
