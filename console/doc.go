// Package console serves a web UI for a Log or a Kafka cluster: topics, records, tables, consumer groups
// and their lag, queues, and alerts.
//
//	c, err := console.New(log)
//	...
//	defer c.Close()
//	mux.Handle("/log/", c)
//
// A [Console] is an http.Handler that can be mounted at any path that ends in a slash. By default
// it does not authenticate users; restrict access with middleware, or use [Login]. Without [Login],
// the console of a Log has the node's privileges, even in a cluster that requires authentication;
// see [leat.Log.InheritsAuthentication].
//
// The console uses the Kafka protocol: over in-memory connections with [New], and over the network
// to any Kafka cluster with [Connect]. It connects on the first request, and does not poll the
// brokers while no page is open.
//
// [WithSchemaRegistry] and [WithDecoders] make binary keys and values readable and searchable.
//
// Record contents are always escaped, never rendered as HTML. Changes require a CSRF token;
// [ReadOnly] rejects all changes.
package console
