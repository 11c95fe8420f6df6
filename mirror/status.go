package mirror

import (
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

// Role is what a [Mirror] does in its group.
type Role int

const (
	// Stopped means that Run is not running.
	Stopped Role = iota
	// Joining means that the mirror is waiting for its group on the source.
	Joining
	// Standby means that another mirror of the same name is active.
	Standby
	// Active means that this mirror copies the records.
	Active
)

// String returns the role's name in lower case.
func (r Role) String() string {
	if r < Stopped || r > Active {
		return fmt.Sprintf("Role(%d)", int(r))
	}
	return [...]string{"stopped", "joining", "standby", "active"}[r]
}

// Status is the state of a [Mirror] at one time.
type Status struct {
	Name string
	Role Role
	// Partitions is sorted by topic and partition. A topic whose partitions are unknown has one entry, with partition -1.
	Partitions []PartitionStatus

	// The counters start at 0 in New. Bytes counts keys, values and headers.
	Records, Bytes int64 // copied
	Skipped        int64 // records that Map dropped, or that came from the target topic
	Failures       int64 // failed attempts
}

// PartitionStatus is the state of one source partition. On a standby, it is what the active mirror has committed.
type PartitionStatus struct {
	Topic     string
	Partition int32
	// Offset is the first source offset that is not copied, or -1 if it is unknown.
	Offset leat.Offset
	// Lag is the number of offsets that the source has from Offset on. It is usually at most 5 s old, and -1 if it is
	// unknown, for example while the source is unreachable.
	Lag int64
	// LastCopy is when the target last acknowledged a record, or zero.
	LastCopy time.Time
	// Lost is the number of offsets that the source deleted before they were copied, since the group was last reset.
	Lost int64
	// DeletionsMissing reports that a compacted source may have removed tombstones before they were copied, or was
	// recreated or restored, so the target may have keys that the source lacks. A reset of the group clears it.
	DeletionsMissing bool
	// Err is why the partition is not being copied or DeleteAfter fails, or [ErrDeletionsMissing], or nil.
	Err error
}

// Lag returns the sum of the partitions' lags, or -1 if one is unknown.
func (s Status) Lag() (sum int64) {
	for i := range s.Partitions {
		if s.Partitions[i].Lag < 0 {
			return -1
		}
		sum += s.Partitions[i].Lag
	}
	return sum
}

// Err returns the error of the first partition that has one, or nil.
func (s Status) Err() error {
	for i := range s.Partitions {
		if err := s.Partitions[i].Err; err != nil {
			return err
		}
	}
	return nil
}
