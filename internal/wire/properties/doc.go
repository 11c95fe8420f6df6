// Package properties defines Apache Kafka's topic, node and group configs: their types, valid
// values and documentation, and the node property that provides each topic or group default. It
// supplies the metadata for DescribeConfigs, and normalizes values so that tools which compare the
// configured and the described value see no difference.
//
// [Settings] relates the static node properties to the library's fields and the flags of leat serve.
//
// A [Property.Idle] property has no effect in leat. It is still stored and described, so that
// declarative topic management finds the values that it set. Check rejects, with a reason, those
// values of such properties whose effect users would rely on.
//
// Special cases of single properties:
//   - Whatever auto.leader.rebalance.enable says, leadership returns to a partition's preferred replica
//     once that replica has caught up. A node that is sick, distant, full or at a cut link does not get leadership back.
//   - In place of log.cleaner.enable, .threads and .dedupe.buffer.size, up to four compactions run at a
//     time, with 32 MiB of memory each.
//   - log.index.* and log.preallocate do not apply, because leat has no segment files.
//   - num.network.threads, num.io.threads, background.threads and queued.max.requests do not apply,
//     because leat has no thread pools. KafkaLimits.MemoryBytes limits the requests in progress.
//   - leader.replication.throttled.rate limits the sending node; if Cluster.SnapshotBytesPerSecond is
//     lower, the lower rate applies.
//   - However small max.compaction.lag.ms is, scheduled erasures are at least 10 minutes apart.
//   - The topic configs max.decompressed.message.bytes, message.timestamp.difference.max.ms and
//     unclean.leader.election.enable are not supported. leat accepts only Kafka's defaults.
//   - In Go, SetProperty rejects the topic configs that have no effect with ErrUnusedProperty.
//   - The Go consumer has no option for client.rack. In a cluster, a consumer prefers a replica on its
//     own node, then one in the same Cluster.Rack.
//   - A Go member that passes WithSessionTimeout ignores the group's consumer.session.timeout.ms.
//   - transaction.state.log.num.partitions is always 50.
package properties
