package raftmeta

import "fmt"

// A Command is a planned metadata change, ready to be proposed. Applying it rechecks whatever may
// have changed since it was planned, and is deterministic: it does not depend on a clock,
// randomness or map iteration order.
type Command interface {
	// header returns the command's kind, its encoding version, and the first metadata version that
	// allows it.
	header() (Kind, byte, MetadataVersion)
	encode(e *encoder)
	// apply modifies img, which is not yet published and has the command's index, and fills in the
	// command's fields of result. If apply returns an error, img is discarded.
	apply(img *Image, result *Result) *Error
}

// Kind identifies the type of a command. Its values are persisted.
type Kind uint8

// The command kinds.
const (
	KindBootstrap           Kind = 1
	KindRegisterBroker      Kind = 2
	KindUnfenceBroker       Kind = 3
	KindFenceBroker         Kind = 4
	KindDrainBroker         Kind = 5
	KindRemoveBroker        Kind = 6
	KindFound               Kind = 7
	KindForget              Kind = 8
	KindReplaceBroker       Kind = 9
	KindRebuildBroker       Kind = 10
	KindKeepReplicas        Kind = 11
	KindReleaseAddress      Kind = 12
	KindCreateTopic         Kind = 16
	KindDeleteTopic         Kind = 17
	KindAddPartitions       Kind = 18
	KindSetTopicConfigs     Kind = 19
	KindMoveShard           Kind = 32
	KindAdvanceMove         Kind = 33
	KindCompleteMove        Kind = 34
	KindSetPreferredLeaders Kind = 35
	KindLoseReplica         Kind = 36
	KindDeleteShard         Kind = 37
	KindLoseMetadata        Kind = 38
	KindAllocateProducerIDs Kind = 48
	KindSetClusterSetting   Kind = 49
	KindSetConfigs          Kind = 50
	// KindUser and KindACL are reserved for users and ACLs. Commands of these kinds are rejected.
	KindUser Kind = 64
	KindACL  Kind = 65
)

// String returns the kind's name.
func (k Kind) String() string {
	switch k {
	case KindBootstrap:
		return "Bootstrap"
	case KindFound:
		return "Found"
	case KindForget:
		return "Forget"
	case KindReplaceBroker:
		return "ReplaceBroker"
	case KindRebuildBroker:
		return "RebuildBroker"
	case KindKeepReplicas:
		return "KeepReplicas"
	case KindReleaseAddress:
		return "ReleaseAddress"
	case KindRegisterBroker:
		return "RegisterBroker"
	case KindUnfenceBroker:
		return "UnfenceBroker"
	case KindFenceBroker:
		return "FenceBroker"
	case KindDrainBroker:
		return "DrainBroker"
	case KindRemoveBroker:
		return "RemoveBroker"
	case KindCreateTopic:
		return "CreateTopic"
	case KindDeleteTopic:
		return "DeleteTopic"
	case KindAddPartitions:
		return "AddPartitions"
	case KindSetTopicConfigs:
		return "SetTopicConfigs"
	case KindMoveShard:
		return "MoveShard"
	case KindAdvanceMove:
		return "AdvanceMove"
	case KindCompleteMove:
		return "CompleteMove"
	case KindSetPreferredLeaders:
		return "SetPreferredLeaders"
	case KindLoseReplica:
		return "LoseReplica"
	case KindDeleteShard:
		return "DeleteShard"
	case KindLoseMetadata:
		return "LoseMetadata"
	case KindAllocateProducerIDs:
		return "AllocateProducerIDs"
	case KindSetClusterSetting:
		return "SetClusterSetting"
	case KindSetConfigs:
		return "SetConfigs"
	case KindUser:
		return "User"
	case KindACL:
		return "ACL"
	}
	return fmt.Sprintf("Kind(%d)", uint8(k))
}

// EncodeCommand encodes a command for proposal. See the package documentation for the format.
func EncodeCommand(c Command) []byte {
	kind, version, _ := c.header()
	var e encoder
	e.byte(byte(kind))
	e.byte(version)
	c.encode(&e)
	return e
}

// DecodeCommand decodes the output of EncodeCommand. It does not retain b, and its allocations are
// bounded by len(b).
//
// The error is an *Error with code Malformed, Reserved, or Unsupported if this build does not know
// the kind or version.
func DecodeCommand(b []byte) (Command, error) {
	c, refusal := decodeCommand(b)
	if refusal != nil {
		return nil, refusal
	}
	return c, nil
}

func decodeCommand(b []byte) (Command, *Error) {
	d := newDecoder(b)
	kind, version := Kind(d.byte()), d.byte()
	if d.Failed() {
		return nil, reject(Malformed, "command of %s is too short", plural(len(b), "byte"))
	}
	if kind == KindUser || kind == KindACL {
		return nil, reject(Reserved, "command kind %v is reserved", kind)
	}
	if version != 1 {
		return nil, reject(Unsupported, "version %d of command %v is not known", version, kind)
	}
	var c Command
	switch kind {
	case KindBootstrap:
		c = decodeBootstrap(d)
	case KindFound:
		c = decodeFound(d)
	case KindForget:
		c = decodeForget(d)
	case KindRegisterBroker:
		c = decodeRegisterBroker(d)
	case KindUnfenceBroker:
		c = &UnfenceBroker{decodeBrokerEpoch(d)}
	case KindFenceBroker:
		c = &FenceBroker{decodeBrokerEpoch(d)}
	case KindDrainBroker:
		c = &DrainBroker{Node: takeNumber[NodeID](d), Cancel: d.bool()}
	case KindRemoveBroker:
		c = &RemoveBroker{Node: takeNumber[NodeID](d)}
	case KindReplaceBroker:
		c = &ReplaceBroker{BrokerEpoch: decodeBrokerEpoch(d), Cancel: d.bool()}
	case KindRebuildBroker:
		c = &RebuildBroker{*decodeRegisterBroker(d)}
	case KindKeepReplicas:
		c = decodeKeepReplicas(d)
	case KindReleaseAddress:
		c = &ReleaseAddress{decodeBrokerEpoch(d)}
	case KindCreateTopic:
		c = decodeCreateTopic(d)
	case KindDeleteTopic:
		c = &DeleteTopic{ID: d.id()}
	case KindAddPartitions:
		c = decodeAddPartitions(d)
	case KindSetTopicConfigs:
		c = decodeSetTopicConfigs(d)
	case KindMoveShard:
		c = decodeMoveShard(d)
	case KindAdvanceMove:
		c = decodeAdvanceMove(d)
	case KindCompleteMove:
		c = &CompleteMove{Shard: takeNumber[ShardID](d), Version: d.uvarint()}
	case KindSetPreferredLeaders:
		c = decodeSetPreferredLeaders(d)
	case KindLoseReplica:
		c = &LoseReplica{Shard: takeNumber[ShardID](d), Replica: takeNumber[ReplicaID](d)}
	case KindDeleteShard:
		c = &DeleteShard{Shard: takeNumber[ShardID](d)}
	case KindLoseMetadata:
		c = &LoseMetadata{Node: takeNumber[NodeID](d), Directory: d.id(), Replica: takeNumber[ReplicaID](d)}
	case KindAllocateProducerIDs:
		c = &AllocateProducerIDs{decodeBrokerEpoch(d)}
	case KindSetClusterSetting:
		c = &SetClusterSetting{Setting: Setting(d.byte()), Value: d.uvarint()}
	case KindSetConfigs:
		c = decodeSetConfigs(d)
	default:
		return nil, reject(Unsupported, "kind %d of commands is not known", uint8(kind))
	}
	if err := d.finish(); err != nil {
		return nil, reject(Malformed, "command %v: %v", kind, err)
	}
	return c, nil
}
