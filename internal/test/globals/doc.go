// Package globals tests that importing leat, and using a Log, leave the global state of a process unchanged.
package globals
