// Package mirrorstate defines the groups of a mirror, and the metadata of their committed offsets.
//
// The source group has one [State] for each source partition. With exactly-once, the target group also has the
// [Checkpoint]s, which commit in the transactions that copy the records. Both are JSON. A later version may add
// fields, and must not change the meaning of these.
package mirrorstate

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// The names of a mirror's groups are these prefixes, followed by the name of the mirror.
const (
	SourcePrefix = "leat-mirror."
	TargetPrefix = "leat-mirror-checkpoints."
)

// IsMirrorGroup reports whether a group belongs to a mirror, on its source or its target.
func IsMirrorGroup(group string) bool {
	return strings.HasPrefix(group, SourcePrefix) || strings.HasPrefix(group, TargetPrefix)
}

// Checkpoint is how far a source partition has been copied. It names one record on each side, by which a mirror
// recognizes that a log has been restored from a backup.
type Checkpoint struct {
	Source    string `json:"source"` // topic id
	Partition int32  `json:"partition"`
	// Epoch increases whenever a mirror resumes, so that a checkpoint that has moved back supersedes earlier ones.
	Epoch int64 `json:"epoch"`
	Next  int64 `json:"next"` // the first source offset that is not copied

	// Read is one more than the offset of the last source record, or 0. Sum is that record's checksum.
	Read int64  `json:"read,omitempty"`
	Sum  uint32 `json:"sum,omitempty"`
	// Millis is the lower half of that record's timestamp, or 0 if it is unknown. Sum alone is the same for two records
	// whose first bytes differ in the same bits as their timestamps.
	Millis uint32 `json:"ms,omitempty"`

	// The last copy is the record before offset End in partition To of the topic with the id Target, and Origin is
	// its source offset. Target is empty before the first copy.
	Target string `json:"target,omitempty"`
	To     int32  `json:"to,omitempty"`
	End    int64  `json:"end,omitempty"`
	Origin int64  `json:"origin,omitempty"`
	// Moved means that a copy since the last reset went to a target partition with another number.
	Moved bool `json:"moved,omitempty"`

	// Step, in the target group, is how many source offsets the checkpoint's transaction has covered.
	Step int64 `json:"step,omitempty"`
	// Doubtful means that the source group has gone back since, as in a restore. The checkpoint then counts only if the
	// source still has its record.
	Doubtful bool `json:"doubtful,omitempty"`

	// Fork is the last epoch in which an exactly-once mirror discarded a checkpoint, and Base the offset at which it then
	// continued. If its source was restored, the discarded history has ended. If it was cloned, the other Log still has
	// records beyond Base, and recognizes the clone by them.
	Fork int64 `json:"fork,omitempty"`
	Base int64 `json:"base,omitempty"`
}

// Previous returns the position that the source group had when the transaction of c began.
func (c Checkpoint) Previous() Checkpoint { return Checkpoint{Epoch: c.Epoch, Next: c.Next - c.Step} }

// ForkedFrom reports whether c belongs to a history that has replaced that of own.
func (c Checkpoint) ForkedFrom(own Checkpoint) bool {
	return c.Fork > own.Fork && own.Read > c.Base && (c.Read != own.Read || !c.Names(own.Sum, own.Millis))
}

// Names reports whether a record with the given Sum and Millis is the last source record of c.
func (c Checkpoint) Names(sum, millis uint32) bool {
	return c.Sum == sum && (c.Millis == millis || c.Millis == 0 || millis == 0)
}

// Compare orders the checkpoints of a partition from the earliest to the latest.
func (c Checkpoint) Compare(other Checkpoint) int {
	return cmp.Or(cmp.Compare(c.Epoch, other.Epoch), cmp.Compare(c.Next, other.Next))
}

// State is the checkpoint of a source partition, with its status.
type State struct {
	Checkpoint
	// Topic is the name of the target topic.
	Topic string `json:"topic,omitempty"`
	// The mirror began at the source offset From, after its last reset. The target partition then ended at FromEnd.
	From    int64 `json:"from,omitempty"`
	FromEnd int64 `json:"from_end,omitempty"`
	// Paired means that the topics have had equal partition counts, so a new source partition gets a new target partition.
	Paired bool `json:"paired,omitempty"`
	// Bound, if not 0, is one more than an end offset that the source had before this commit. No transaction of the epoch
	// reaches it, so a target checkpoint that does belongs to another history of the source. Only a compacted source
	// needs it, because it can lose a checkpoint's record and keep earlier ones.
	Bound int64 `json:"bound,omitempty"`
	// Reset means that Next comes from a reset of the group, and overrides all checkpoints.
	Reset bool `json:"reset,omitempty"`
	// Stopped, if not empty, is why the partition must not resume before a reset.
	Stopped string `json:"stopped,omitempty"`
	// Error is the mirror's current error.
	Error string `json:"error,omitempty"`

	Copied Time `json:"copied,omitempty"` // the last copy
	// Synced is a time by which all records that the source had then are copied. Only a compacted source renews it.
	// It is by the source's clock, if the source reports that.
	Synced Time `json:"synced,omitempty"`
	// Kept is the delete.retention.ms that a compacted source had when Synced was set, at least 1, or 0 if that is unknown.
	Kept int64 `json:"kept,omitempty"`
	// NeedsTombstonesFrom is the first offset at which a removed tombstone counts as missing. The values of earlier ones
	// were gone when the mirror began, or a reset has accepted their absence.
	NeedsTombstonesFrom int64 `json:"tombstones_from,omitempty"`
	// Lost counts the offsets that the source deleted before they were copied, most recently at LostAt.
	Lost   int64 `json:"lost,omitempty"`
	LostAt Time  `json:"lost_at,omitempty"`
	// DeletionsMissing means that compaction may have removed tombstones before they were copied.
	DeletionsMissing bool `json:"deletions_missing,omitempty"`

	// Copies is the encoded [Copies], if the mirror deletes what it has copied.
	Copies string `json:"copies,omitempty"`
	// Held means that the target has not kept some copies, so no original may be deleted before a reset.
	Held bool `json:"held,omitempty"`
}

// Allows reports whether a transaction that follows the commit of s may copy up to the source offset next.
func (s *State) Allows(next int64) bool { return s.Bound == 0 || next < s.Bound }

// Time is a time in Unix milliseconds, or 0 for none.
type Time int64

// Now returns the current time.
func Now() Time { return Time(time.Now().UnixMilli()) }

// Time returns t, or the zero time for none.
func (t Time) Time() time.Time {
	if t == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(t))
}

// Decode returns the state that a committed offset of the source group stands for. An offset that a mirror has not
// committed is a reset, also if a tool has kept the metadata of the previous one.
func Decode(offset int64, metadata string) State {
	var s State
	if err := json.Unmarshal([]byte(metadata), &s); err != nil || s.Source == "" || s.Next != offset {
		return State{Checkpoint: Checkpoint{Next: offset}, Reset: true}
	}
	return s
}

const (
	// metadataBytesMax is Kafka's default limit on the metadata of an offset.
	metadataBytesMax = 4096
	// errorBytesMax bounds State.Error. Escaping can make it six times as long.
	errorBytesMax = 400
)

// Encode returns the metadata for s.
func (s State) Encode() (string, error) {
	if len(s.Error) > errorBytesMax {
		s.Error = strings.ToValidUTF8(s.Error[:errorBytesMax], "") + "…"
	}
	b, err := json.Marshal(s)
	return string(b), err
}

// CheckpointsMax is the number of checkpoints that fit in the metadata of one offset.
const CheckpointsMax = 16

// DecodeCheckpoints returns the checkpoints in the metadata of an offset of the target group. Other metadata has none.
func DecodeCheckpoints(metadata string) []Checkpoint {
	var all []Checkpoint
	if err := json.Unmarshal([]byte(metadata), &all); err != nil {
		return nil
	}
	return all
}

// EncodeCheckpoints returns the metadata for up to CheckpointsMax checkpoints.
func EncodeCheckpoints(all []Checkpoint) (string, error) {
	b, err := json.Marshal(all)
	// Only many checkpoints with large offsets need this. The positions matter most, and then the detection of clones.
	for _, shorten := range []func(*Checkpoint){
		func(c *Checkpoint) { c.Millis = 0 },
		func(c *Checkpoint) { c.Moved = false },
		func(c *Checkpoint) { c.Fork, c.Base = 0, 0 },
	} {
		if len(b) <= metadataBytesMax {
			break
		}
		all = slices.Clone(all)
		for i := range all {
			shorten(&all[i])
		}
		b, err = json.Marshal(all)
	}
	return string(b), err
}
