// Package clientauth makes the Kafka listeners of a cluster's nodes agree on client authentication,
// so that a node that is started with weaker settings does not open the cluster to everyone.
//
// Each Listener declares in the cluster's metadata what its own options require. A listener without
// an access policy inherits the strongest declaration. If it cannot enforce that declaration, its
// node fails to open; if the node is already running, the listener logs an error and, where the
// declaration is an access policy, admits only other nodes.
//
// If several nodes have their own authentication settings, the node that started last is the
// source. When a running node inherits settings, it closes its client connections.
//
// Serve runs one goroutine, and waits for it before it returns.
package clientauth
