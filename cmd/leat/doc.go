// Command leat serves a Log to Kafka clients, and replaces Kafka's admin scripts. Its client
// commands use the Kafka protocol, and work with leat and with any other Kafka cluster.
//
// Each command has its own file and runs on an [app], which holds the standard streams and the
// shared flags, so that tests can run commands in process. Results go to stdout, as text or, with
// --json, in the formats documented in docs/reference/cli.md. Everything else goes to stderr. The exit status
// is 0 on success, 1 on failure, and 2 on a usage error or an invalid setting, in which case
// nothing was done.
package main
