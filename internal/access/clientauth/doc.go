// Package clientauth makes the Kafka listeners of a Log agree on client authentication, so that a
// listener that is started with weaker settings does not open the Log to everyone.
//
// Each Listener declares what its own options require: in the cluster's metadata, or in the configs of a
// Standalone Log. A listener without an access policy inherits the strongest declaration. If it cannot
// enforce that declaration, it fails. The listener of a running node logs an error instead and, where the
// declaration is an access policy, admits only other nodes.
//
// If several nodes have their own authentication settings, the node that started last is the
// source. When a running listener inherits settings, it closes its client connections.
//
// Serve waits for its goroutines before it returns.
package clientauth
