// Package raftmeta implements the metadata state machine of a leat cluster: brokers, shards and
// their replicas, topics and the shard of each partition, configs, and producer ID blocks. It
// corresponds to Kafka's KRaft controller (KIP-500, KIP-631).
//
// Its API may change in any release. To run a cluster, use package leat.
//
// # Concepts
//
// An [Image] is an immutable view of all metadata at one Raft index. A [Command] is a planned
// change. A [Machine] applies commands in Raft log order and produces images. The same commands
// produce the same images, results and snapshots on every node. A [Delta] is the difference between
// two images, and a [Watcher] delivers deltas. A Plan function turns an Image and a request into a
// Command. A [Liveness] decides from heartbeats which brokers are alive.
//
// A [Shard] is a Raft group. A data shard replicates a set of partitions, and shard 1 replicates
// the metadata. The leader of shard 1 is the controller. An observer is a non-voting replica (a
// Raft learner). A [Broker] is a node of the cluster, and a [Directory] identifies its data
// directory.
//
// The package starts no goroutines, reads no clock and uses no network. The caller hosts the
// Machine in a Raft group, proposes commands, exchanges heartbeats, and acts on the Image.
//
// Metadata changes, such as new topics, are voted on by up to five nodes. A change is acknowledged once a majority of
// these voters has stored it, and reaches the other nodes shortly afterwards.
//
// If a node's Raft snapshot of the metadata is corrupt, truncated or missing, the node replaces all its data with
// copies from other nodes. leat.Open fails instead if a shard would lose its majority.
//
// # Planning and applying commands
//
// The node that receives a request plans it on its latest Image, performing all validation and
// making all choices, and then proposes the command. Apply rechecks only what may have changed
// since. A command that has lost a race changes nothing and fails with [Stale], and the caller
// plans it again. To detect races, a command carries the version of the entity that it changes, or
// an ID that only the first of two racing commands can use.
//
// The sizes of shards and the free space of nodes change too often to be metadata. The caller
// collects them in a [Usage], and plans on [Image.WithUsage].
//
// # Node responsibilities
//
//   - A node registers with a new [Incarnation] each time it starts, and waits for the Image to
//     show its own Directory before it starts replicas. It never starts a [ReplicaLost] replica,
//     which belonged to a directory that no longer exists.
//   - Replica, shard and partition IDs are never reused. A shard or partition on disk that is not
//     in the Image, and whose ID is below [Image.NextShard] or [Image.NextPartition], has been
//     deleted.
//   - The leader of a moving shard executes [NextStep] until the move is complete.
//   - A node whose Machine has halted ([Machine.Err]) must stop, because it is too old for the
//     cluster's metadata version.
//
// # Rolling upgrades
//
// Each encoding of a command requires a minimum [MetadataVersion]. While the cluster's version is
// lower, a node that supports the command rejects it with the same result as a node that does not.
// The version is raised ([SetClusterSetting]) only after all brokers support the new version.
//
// # Encoding of commands, results and snapshots
//
// A number is a uvarint in its shortest form, and a signed number is a zig-zag varint. A string is
// a length followed by at most 32,767 bytes of UTF-8. A list is a length followed by the elements.
// Configs are a list of string pairs, sorted by name. An id is 16 bytes. A flag is a byte, 0 or 1.
//
//	command   kind:byte version:byte(1) fields
//
//	 1 Bootstrap            cluster:string founders:[number] shards per factor:number
//	                        default factor:number min insync:number
//	 2 RegisterBroker       node:number cluster:string incarnation:id directory:id
//	                        raft:string client:string rack:string software:string
//	                        min version:number max version:number
//	 3 UnfenceBroker        node:number epoch:number
//	 4 FenceBroker          node:number epoch:number
//	 5 DrainBroker          node:number cancel:flag
//	 6 RemoveBroker         node:number
//	 7 Found                as 1, then metadata version:number first shard:number owners:[id]
//	                        topics:[as in a snapshot] configs:[as in a snapshot]
//	                        next partition:number next producer id:signed
//	 8 Forget               nodes:[number] kept:[shard:number replica:number next replica:number]
//	                        next shard:number next partition:number next producer id:signed
//	 9 ReplaceBroker        node:number epoch:number cancel:flag
//	10 RebuildBroker        as 2
//	11 KeepReplicas         lost:[node:number epoch:number] kept:[shard:number replica:number
//	                        next replica:number voters:[number]]
//	12 ReleaseAddress       node:number epoch:number
//	16 CreateTopic          name:string id:id internal:flag configs factor:number
//	                        created:signed first shard:number
//	                        new shards:[dedicated:flag nodes:[number]] shards:[number]
//	17 DeleteTopic          topic:id
//	18 AddPartitions        topic:id count:number first shard:number
//	                        new shards:[dedicated:flag nodes:[number]] shards:[number]
//	19 SetTopicConfigs      topic:id version:number set:configs delete:[string]
//	32 MoveShard            shard:number version:number voters:[number] observers:[number]
//	33 AdvanceMove          shard:number version:number replica:number state:byte
//	                        (0 voter, 5 leaving, 7 gone)
//	34 CompleteMove         shard:number version:number
//	35 SetPreferredLeaders  shard:number version:number nodes:[number]
//	36 LoseReplica          shard:number replica:number
//	37 DeleteShard          shard:number
//	38 LoseMetadata         node:number directory:id replica:number
//	48 AllocateProducerIDs  node:number epoch:number
//	49 SetClusterSetting    setting:byte value:number
//	50 SetConfigs           kind:byte (4 node, 32 group) name:string changed:number configs
//	64 User, 65 ACL         reserved
//
//	result    version:byte(1) code:byte message:string index:number epoch:number
//	          first producer id:signed first partition:number first shard:number
//
//	snapshot  "leatmeta" version:byte(1) record... crc:4
//	record    kind:byte length:number fields
//
//	 1 cluster  index:number cluster:string shards per factor:number default
//	            factor:number min insync:number metadata version:number next
//	            shard:number next partition:number next producer id:signed, and grow
//	            to:number if it is not 0
//	 2 broker   node:number incarnation:id directory:id epoch:number raft:string
//	            client:string rack:string software:string min version:number
//	            max version:number flags:byte(1 fenced, 2 draining, 4 removed,
//	            8 replaced)
//	 3 shard    shard:number kind:byte topic:id factor:number initial:[number]
//	            replicas:[node:number replica:number state:byte] preferred:[number]
//	            target:[number] observers:[number] before:[number] next replica:number
//	            version:number
//	 4 topic    name:string topic:id internal:flag configs factor:number
//	            created:signed partitions:[partition:number shard:number] version:number
//	 6 configs  kind:byte name:string configs changed:number
//	 7 deleted  topics:[id], if there are any
//	 5 end      -
//
// Snapshot records appear in the order of the kinds above, and in key order within each kind. The
// crc is the big-endian CRC-32C of all preceding bytes.
package raftmeta
