// Package doctest checks the module's Markdown files, and generates the page of errors and log messages.
//
//   - Links to repository files and headings must resolve, including those that source files and releases have.
//   - Go snippets must compile, and complete programs must print the documented output.
//   - The Go files and packages that pages name must exist, and the architecture must name the internal packages.
//   - Every warning and error that leat logs must have an entry in the message catalog, and the text of every
//     entry must be in the source.
//
// The package contains only tests. External links are not followed, so the tests need no network.
//
// # The message catalog
//
// The catalog consists of a file messages.txt in the main package of each subject, such as internal/queue.
// catalogDirs lists these directories. After a change, this command rewrites docs/reference/messages.md:
//
//	go test ./internal/test/doctest -run Messages -update
//
// Blank lines separate the paragraphs of a file. An entry is a paragraph like this, with one line for each field:
//
//	log: node fenced
//	cause: The controller gets no heartbeats from `peer`.
//	action: Restart or [replace](../how-to/cluster-operations.md#replacing-a-dead-node) the peer.
//
// An entry may have several "log:" lines, for messages with the same cause and action. The level comes from the
// source. An entry for a returned error has "error:" lines instead, each with the start of a string literal, or
// with "... " and any part of a literal.
//
// The cause and the action are Markdown, with links relative to docs/reference. Any other paragraph, such as a
// heading, is copied to the page.
package doctest
