package backup

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// Setting is the name of the store setting that holds a backup's Record.
const Setting = "backup"

const recordVersion = 1

// Record is the metadata of a backup. It is stored as JSON; fields are only ever added.
type Record struct {
	Version int `json:"version"` // 1
	// Whole is false while the backup is in progress.
	Whole bool `json:"whole"`
	// Cluster is the ID of the source cluster. The restored backup is a different cluster.
	Cluster string `json:"cluster"`
	// AsOf is when the end offsets of the last completed backup were listed, or when the first
	// backup began.
	AsOf time.Time `json:"as_of"`
	// NextPartition is a partition ID that the backup has never used.
	NextPartition base.PartitionID `json:"next_partition"`
	// HighestProducerID and LeaderEpoch are the maximums over the batches.
	HighestProducerID int64            `json:"highest_producer_id"`
	LeaderEpoch       base.LeaderEpoch `json:"leader_epoch"`
	Topics            []*RecordTopic   `json:"topics"`
	Configured        []Configured     `json:"configured,omitempty"`
	Holds             []RecordHold     `json:"holds,omitempty"`
	// Bucket is the id that the backup has in the bucket with its tiered records; see Options.Bucket.
	Bucket   string        `json:"bucket,omitempty"`
	Scrubbed ScrubPosition `json:"scrubbed,omitzero"`
}

// RecordHold is a hold in a share partition: records that a transaction acknowledges, whose marker had
// not arrived there.
type RecordHold struct {
	Topic         string           `json:"topic"`
	Partition     int32            `json:"partition"`
	PartitionID   base.PartitionID `json:"partition_id"`
	Group         []byte           `json:"group"`
	ID            int64            `json:"id"`
	ProducerID    int64            `json:"producer_id"`
	ProducerEpoch int16            `json:"producer_epoch"`
}

// RecordTopic is a topic in a backup.
type RecordTopic struct {
	Name       string            `json:"name"`
	ID         TextID            `json:"id"`
	Created    time.Time         `json:"created"`
	Properties map[string]string `json:"properties,omitempty"`
	// PartitionIDs are the store's IDs for partitions 0, 1, ...
	PartitionIDs []base.PartitionID `json:"partition_ids"`
	// Open lists the partitions that have an open transaction.
	Open []int32 `json:"open,omitempty"`
}

// TextID is a topic ID in Kafka's text form.
type TextID engine.TopicID

// MarshalText implements encoding.TextMarshaler.
func (id TextID) MarshalText() ([]byte, error) {
	return base64.RawURLEncoding.AppendEncode(nil, id[:]), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *TextID) UnmarshalText(text []byte) error {
	b, err := base64.RawURLEncoding.DecodeString(string(text))
	if err != nil || len(b) != len(id) {
		return errors.New("topic ID is not 16 base64-encoded bytes")
	}
	copy(id[:], b)
	return nil
}

// Load returns the Record of a store, or nil if it has none.
func Load(s *store.Store) (*Record, error) {
	v, ok, err := s.Get(Setting)
	if err != nil || !ok {
		return nil, err
	}
	r := new(Record)
	if err := json.Unmarshal(v, r); err != nil {
		return nil, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, Setting, err)
	}
	if r.Version > recordVersion {
		return nil, fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", storetype.ErrNewerFormat, Setting, r.Version, recordVersion)
	}
	return r, nil
}

func (r *Record) save(s *store.Store) error {
	v, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return s.Update(func(tx *store.Tx) error { return tx.Set(Setting, v) })
}
