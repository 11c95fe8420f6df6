// Package doctest checks the module's Markdown files. Links to repository files and headings must
// resolve, Go snippets must compile, and complete programs must print the documented output. Errors
// and log messages listed in docs/how-to/troubleshooting.md must exist in the source, and that page must
// list every warning and error that leat logs.
// Pages that source files refer to must exist, and so must the Go files and packages that pages name.
// The architecture must name the internal packages. Markdown and Go files must avoid a short list of
// nonstandard phrases.
//
// The package contains only tests. External links are not followed, so the tests need no network.
package doctest
