// Command leat serves a Log to Kafka clients, and replaces Kafka's admin scripts. Its client
// commands use the Kafka protocol, and work with leat and with any other Kafka cluster.
//
// Package serve has the broker, package settings reads flags, variables and config files, and package cli has the errors and
// the output of all commands. Each client command has its own file here, and runs on an [app], which holds the standard streams and the
// shared flags, so that tests can run commands in process. Results go to stdout, as text or, with
// --json, in the formats documented in docs/reference/commands.md, which a test generates from the help
// texts and the output types. Everything else goes to stderr. The exit status is 0 on success, 1 on
// failure, 2 on a usage error or an invalid setting, and 3 if "table get" finds no row.
//
// Special cases:
//   - A value that a command does not know appears as - in text, and as null or -1 in JSON.
//   - Save config and password files as UTF-8, or as UTF-16 with a byte-order mark.
//   - In "group describe", if the group has committed no offset for a partition, all records of that
//     partition count as lag.
//   - With brokers other than leat, "cluster drain" and "cluster replicate" are unavailable, and
//     "cluster remove" only unregisters a stopped broker.
//   - If you lose the local directory of "cluster backup --bucket", the next backup copies all of the
//     cluster's data again.
package main
