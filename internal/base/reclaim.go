package base

import "time"

// The group members and the workers of a dialed Log must reclaim their partitions and jobs whenever its process may have
// ended: when its connection is closed, and when a server starts. Any request of the member or the worker reclaims them.
const (
	// ReclaimTimeout is the time that they have. It covers the Log's pause between two attempts to connect.
	ReclaimTimeout = 2500 * time.Millisecond
	// ReclaimWindow is how long a server's start also concerns the state that moves to another node. After a later
	// failover, a Log may need its full timeouts to find another server.
	ReclaimWindow = 20 * time.Second
)
