// Package groupconfig determines the settings of consumer groups and share groups.
//
// A [Config] holds a Log's settings, which apply to all its groups. A group may override some of them
// with group properties (KIP-848), which the engine stores as text under the group's [Resource]. The
// parameter set is such a map from property names to values.
//
// The package has no state and runs no goroutines.
package groupconfig
