// Package console serves a web UI for a Log or a Kafka cluster: topics, records, tables, consumer groups
// and their lag, queues, and alerts.
//
//	c, err := console.New(log)
//	...
//	defer c.Close()
//	mux.Handle("/log/", c)
//
// A [Console] is an http.Handler that can be mounted at any path that ends in a slash. Without [Login], it
// serves only loopback addresses, Unix sockets and clients with a verified certificate. On Linux, a visitor on loopback must
// also be root or the program's own user. If the Log requires authentication, a console without Login rejects requests.
// On a loopback address, a console accepts only the host name localhost and IP addresses.
//
// The console uses the Kafka protocol: over in-memory connections with [New], and over the network
// to any Kafka cluster with [Connect]. It connects on the first request, and does not poll the
// brokers while no page is open.
//
// [WithSchemaRegistry] and [WithDecoders] make binary keys and values readable and searchable.
//
// Record contents are always escaped, never rendered as HTML. Forms from other origins are rejected;
// [ReadOnly] rejects all changes.
//
// http.Server.Shutdown ends the live views and searches on that server.
//
// # Searching
//
// Matches are ordered by timestamp, then by partition and offset. The next page continues after the
// last match, so no match is skipped or repeated, even if a partition's timestamps are out of order.
// A search that was stopped, failed or skipped a partition has no next page. Browsing without a
// search keeps each partition in offset order, and merges the partitions by timestamp.
//
// An oldest-first search rereads the rest of the topic for each page of matches. On a large topic, search newest first.
// Searches include records that have moved to a bucket. If their download times out, reload the page to retry.
//
// A key or value that starts with a zero byte is taken to have a schema id. If it cannot be decoded, and
// has exactly 8 bytes or an id above 16,777,215, it is shown as plain bytes. The console uses its own
// credentials for the schema registry, also with [Login].
//
// # Tables
//
// You can link to a row with an address such as table?topic=accounts&key=alice. Add &match=prefix for all keys that
// start with alice. A [leat.TupleCodec] key starts with the first field of its struct, so a prefix can search that
// field. Type a string as text. Type other fields as their stored bytes in hex, such as 0007 for the uint16 7.
//
// You can link to an event stream with an address such as stream?topic=orders&key=order-12. Add &after=20 to start after that version.
//
// # Stale data
//
// An open page refreshes every few seconds, but under heavy load its data can be 30 s old. If the cluster has no
// controller, the console shows the last known nodes, leaders and replicas, with a warning. A node that does not respond
// within 3 s is shown as unreachable. If a refresh fails or takes 15 s, the page shows the cause instead of its data.
//
// # Forms and names
//
// A form that fails is shown again with its input, except passwords. The HTTP status is 4xx for a
// rejected change, and 502 or 503 for a broker error or an unknown outcome.
//
// A submitted form runs to its end even if the browser disconnects. The console remembers a few thousand
// recent forms in memory, and responds to a repeated one with its first result.
//
// Control characters in names are shown as \x1b or \u{202e}; type them that way to confirm a deletion.
// Copyable commands quote every name, and write invisible characters in the shell's $'...' notation.
//
// # Memory
//
// Records are decoded one at a time and searched in place, so memory does not depend on the number of
// records in a batch. Each page that reads records holds a Fetch response and a decompression buffer of
// 4 MiB each. Larger batches and pages of a table's rows take up to 64 MiB, two at a time.
//
// At most 8 concurrent page loads read records. Further loads wait. A decompressed batch is limited to 64 MiB, or 8 MiB
// in Kafka's old formats 0 and 1, and a submitted form to 24 MiB.
package console
