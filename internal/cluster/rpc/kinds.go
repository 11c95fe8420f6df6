package rpc

// The RPCs that nodes make on their Raft addresses: bootstrap, requests to the controller, and
// operations that Kafka's protocol lacks. Requests and responses are JSON, except that KindPropose
// carries an encoded command and its result, and that one-phase commits and records for workers are binary.
const (
	KindHello     uint8 = 1  // helloRequest: a peer's identity, and its view of the sender
	KindJoin      uint8 = 2  // joinRequest: add the sender to the cluster
	KindPropose   uint8 = 3  // a raftmeta command, to the controller
	KindHeartbeat uint8 = 4  // heartbeatRequest, to the controller
	KindProgress  uint8 = 5  // progressRequest: a replica's applied index
	KindAwait     uint8 = 6  // awaitRequest: wait for a metadata index
	KindRetain    uint8 = 7  // retainRequest, to a partition leader
	KindElect     uint8 = 8  // electRequest, to a shard leader
	KindCompact   uint8 = 9  // compactRequest, to a node with replicas
	KindRows      uint8 = 10 // rowsRequest, to a partition leader
	KindLock      uint8 = 11 // lockRequest, to a partition leader
	KindShare     uint8 = 12 // shareRequest, to a partition leader
	KindNotify    uint8 = 13 // notifyRequest: share partitions may have records for the node's workers
	KindReplyPart uint8 = 14 // the start of a response to KindShare that exceeds a frame
	KindGroup     uint8 = 15 // shareGroupRequest, to a group coordinator
	KindActivity  uint8 = 19 // activityRequest, to a partition leader
	KindSpace     uint8 = 20 // spaceRequest: a node's free space and replica sizes
	KindAge       uint8 = 21 // ageRequest: the sender's directory age
	KindRebuild   uint8 = 22 // KindJoin for a stale directory
	KindHold      uint8 = 23 // holdRequest: briefly pause transaction commits
	KindExport    uint8 = 24 // sharetype.ExportRequest: queue state for a backup
	KindLocate    uint8 = 26 // locateRequest: the current Raft addresses
	KindDisk      uint8 = 30 // diskReport: the sender's disk is full, or no longer full
	KindTurn      uint8 = 31 // turnRequest, to a shard leader

	KindValidate   uint8 = 40 // validateRequest, to a partition leader
	KindLastRecord uint8 = 41 // partitionRequest: the last committed record, to a partition leader
	KindCommit     uint8 = 42 // a one-phase commit, to a shard leader
	KindLastUpdate uint8 = 43 // no request: the node's engine.Committer.LastUpdate, for a backup
	KindTombstones uint8 = 46 // tombstonesRequest, to a node with replicas
	KindErase      uint8 = 47 // the id of an erasure: its eraseapi.Status
	KindClock      uint8 = 50 // no request: the node's clockguard.Vote
	KindVitals     uint8 = 51 // slownodes.Status
	KindReach      uint8 = 60 // a probe of the link to a node, with the cut links that the sender has found
	KindReplace    uint8 = 61 // replaceRequest: give the sender a new metadata replica

	KindTransactions uint8 = 62 // transactionsRequest, to a partition leader
	KindCommitting   uint8 = 63 // partitions of __transaction_state, to their leader: the producers whose commits may lack markers
	KindWake         uint8 = 64 // a list of wakeRequest: group members that should send a heartbeat
)

// The codes of a CallError.
const (
	// CodeNotLeader means that the node is not the controller. The message is the controller's
	// address, if known.
	CodeNotLeader uint16 = 1
	// CodeRetry means that the leader cannot serve the request now, for example because it has lost
	// its quorum without noticing yet, its disk has failed, or it is closing. The request may still
	// have taken effect. KindJoin never returns it.
	CodeRetry uint16 = 2
	// CodeRejected is a permanent rejection of KindJoin or KindRebuild. Nodes recognize it by this
	// number, which must have no other meaning for those two calls.
	CodeRejected uint16 = 2
	// CodeChanged is storetype.ErrRowChanged, from KindLock and KindValidate.
	CodeChanged uint16 = 3
	// CodeRemoved is the response to KindHeartbeat from a removed node.
	CodeRemoved uint16 = 4
	// CodeNotFenced is the response to KindJoin and KindRebuild while the previous process with the
	// sender's id has stopped responding, but is not fenced yet. The sender retries.
	CodeNotFenced uint16 = 5
)

// Audience is the set of peers to which a node serves a kind of call.
type Audience int

const (
	// ToMembers serves the nodes of this node's cluster.
	ToMembers Audience = iota
	// ToMembersOnceServing makes them retry until this node serves clients. It is for calls that need
	// a Log that is completely open.
	ToMembersOnceServing
	// ToAnyone is for the calls that a node makes before it knows its cluster.
	ToAnyone
)
