// Package console shows a log in a browser: its topics and what is in them, who reads them and
// how far they are, and what needs attention.
//
//	c, err := console.New(log)
//	...
//	defer c.Close()
//	mux.Handle("/log/", c)
//
// A Console is an http.Handler for a path that ends in a slash, whatever that is; it asks nobody to
// log in. Who may reach it is for the program's own middleware to decide. Without [Login] the console of
// a Log has the node's rights, also in a cluster that requires authentication; see
// [leat.Log.InheritsAuthentication].
//
// It speaks Kafka's protocol: with a Log over connections in memory, with [Connect] to the brokers of
// any Kafka. It connects when somebody looks for the first time, and asks for nothing while nobody
// looks.
//
// What records hold is shown as text, and never as part of a page. Changes need a token that only the
// console's own pages have; [ReadOnly] refuses all of them.
package console
