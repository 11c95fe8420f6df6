// Package backupsource reads a cluster over the Kafka protocol for "leat cluster backup".
//
// A Source implements backup.Source for one backup, of leat or of any Kafka that reports topic ids. One broker's
// response may be stale, so it merges the topics of all brokers, and reads configs twice. Data that the user may not
// read is an error. Source.LeftOut names the data that leat cannot store, and Source.Incomplete then returns an error.
//
// On a cluster with TLS but no authentication, pausing commits requires a client certificate from the cluster's CA.
//
// leat rejects some Kafka retention settings, such as an empty cleanup.policy. The backup then warns, and gives the topic
// unlimited retention. A Log restored from Apache Kafka inherits the retention that Kafka's config sets, and an
// offsets.retention.minutes above 7 days. It does not inherit Kafka's built-in 7 days.
package backupsource
