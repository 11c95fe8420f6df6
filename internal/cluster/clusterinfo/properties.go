package clusterinfo

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/buildinfo"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// EncodeShardBytes returns the value of properties.ShardBytes.
func EncodeShardBytes(v *engine.View) string {
	var all []string
	for s := range v.Image.ShardsOn(v.Self) {
		if s.ID != raftmeta.MetadataShard {
			all = append(all, fmt.Sprintf(`"%d":%d`, s.ID, v.Usage.ShardBytes(s.ID)))
		}
	}
	return "{" + strings.Join(all, ",") + "}"
}

// EncodeMetadataVoters returns the value of properties.MetadataVoters.
func EncodeMetadataVoters(v *engine.View) string {
	var voters []base.NodeID
	if s := v.Image.Shard(raftmeta.MetadataShard); s != nil {
		for _, r := range s.Replicas {
			if r.State == raftmeta.ReplicaVoter {
				voters = append(voters, r.Node)
			}
		}
	}
	slices.Sort(voters)
	return "[" + nodeNumbers(voters, ",") + "]"
}

// Versions returns the content of properties.Versions.
func Versions(v *engine.View) map[int32]string {
	versions := make(map[int32]string)
	for b := range v.Image.Brokers() {
		if version := buildinfo.VersionOf(b.Software); version != "" {
			versions[int32(b.ID)] = version
		}
	}
	return versions
}

// EncodeAlerts returns the value of properties.Alerts.
func EncodeAlerts(alerts []string) string {
	b, err := json.Marshal(append([]string{}, alerts...))
	if err != nil {
		return "[]" // unreachable: strings always encode
	}
	return string(b)
}

// kafkaTransfer is an element of properties.Transfers.
type kafkaTransfer struct {
	Shard    uint64 `json:"shard"`
	Node     uint64 `json:"node"` // the peer; 0 if unknown
	Incoming bool   `json:"incoming"`
	Bytes    int64  `json:"bytes"`
	Total    int64  `json:"total"` // estimated
	Millis   int64  `json:"ms"`    // elapsed time
	Refused  string `json:"refused,omitempty"`

	Resumed         int64 `json:"resumed,omitempty"`
	RemainingMillis int64 `json:"remaining_ms,omitempty"`
}

// EncodeTransfers returns the value of properties.Transfers.
func EncodeTransfers(v *engine.View, now time.Time) string {
	all := Transfers(v, now)
	list := make([]kafkaTransfer, len(all))
	for i, t := range all {
		list[i] = kafkaTransfer{t.Shard, t.Node, t.Incoming, t.Bytes, t.TotalBytes, now.Sub(t.Started).Milliseconds(), t.Refused,
			t.ResumedBytes, t.Remaining.Milliseconds()}
	}
	b, err := json.Marshal(list)
	if err != nil {
		return "[]" // unreachable: these types always encode
	}
	return string(b)
}
