// Package backupsource reads a cluster over the Kafka protocol for "leat cluster backup".
//
// A Source implements backup.Source for one backup, of leat or of any Kafka that reports topic ids. One broker's
// response may be stale, so it merges the topics of all brokers, and reads configs twice. Data that the user may not
// read, or that leat cannot store, is either an error or is named by Source.LeftOut.
package backupsource
