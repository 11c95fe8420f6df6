// Package policy stores the settings of a Log that govern deletion with its data, so that a process that lacks
// them deletes nothing that their owner keeps.
//
// A process declares the settings that it sets explicitly. [Keeper] merges that declaration into the record, which
// is the configs of engine.PolicyResource, and derives the effective [Policy] from the record:
//
//	version                          1
//	retention.ms, ...                a topic default, in Kafka's format
//	offsets.retention, ...           a Go duration; negative is forever
//	retention.checks, ...            "off"
//	node/<id>                        the declaration of a node's last start, as a URL query
//
// A missing setting has its built-in default, but the two retentions are always stored. Unknown keys are kept.
// In a declaration, an empty value
// selects the built-in default. A process that leaves a stored setting unset keeps its value, and raises an alert.
//
// [Declarations] does the related job for single topics: it reports where a topic differs from the one that
// the config passed to OpenTopic would create. [Check] rejects a difference in what the topic deletes.
//
// If a change of the record cannot be stored, as on a full disk, it still applies to the process. The Keeper raises an
// alert and retries.
//
// In a cluster, changes of CleanupPolicy, TimestampType and MessageTimestampAfterMax take effect only when all nodes
// agree.
package policy
