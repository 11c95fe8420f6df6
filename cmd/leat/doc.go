// Command leat serves a Log to Kafka clients, and replaces Kafka's admin scripts. Its client
// commands use the Kafka protocol, and work with leat and with any other Kafka cluster.
//
// Each command has its own file and runs on an [app], which holds the standard streams and the
// shared flags, so that tests can run commands in process. Results go to stdout, as text or, with
// --json, in the formats documented in docs/reference/commands.md, which a test generates from the help
// texts and the output types. Everything else goes to stderr. The exit status is 0 on success, 1 on
// failure, 2 on a usage error or an invalid setting, and 3 if "table get" finds no row.
package main
