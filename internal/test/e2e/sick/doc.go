// Package sick tests how long a sick or dead node delays the healthy ones, with the default timeouts. With -v, the
// tests print the figures of docs/reference/cluster.md. It uses the public API and contains only tests.
package sick
