package standalone

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// removeMembers empties all groups. A member that survives the source would otherwise continue from its position in
// memory, and commit past records whose effects the backup lacks.
func removeMembers(ctx context.Context, m local.Machine, r *backup.Record) error {
	for number, id := range partitionIDs(r, engine.OffsetsTopic) {
		var records []coordinator.KV
		p, err := m.Store.Partition(id)
		log := local.OffsetsLog{Stored: p, Clock: m.Clock}
		if err == nil {
			records, err = coordinator.RemoveAllMembers(ctx, log.Replay, m.Clock.Now())
		}
		if _, invalid := errors.AsType[*coordinator.CorruptError](err); invalid || errors.Is(err, storetype.ErrCorrupt) {
			// The coordinator cannot load the partition either, so its groups accept no commits. The other data must open.
			m.Logger.Error("restore: reading groups failed", "partition", number, "err", err)
			continue
		}
		if err == nil {
			err = appendRecords(ctx, m, log, records)
		}
		if err != nil {
			return engine.WithTopic(engine.OffsetsTopic, fmt.Errorf("partition %d: %w", number, err))
		}
	}
	return nil
}

const (
	// epochsSkipped is the number of leader epochs that a restore leaves to the source if the clock is implausible.
	epochsSkipped = 1 << 10
	// clockEpochMax is the highest epoch that a restore takes from the clock. The rest are left for elections.
	clockEpochMax = math.MaxInt32 - 1<<28
	clockEpochUTC = 946_684_800 // 2000-01-01, in Unix seconds
)

// restoredEpoch returns the leader epoch of a Log that is restored from a backup with the given time and highest epoch.
//
// A client looks for truncation only if it sees a higher epoch than any that it knows (KIP-320), including those of later
// elections in the source, and of other restores. The backup has no trace of these, so the epoch also grows by one for
// each second of the clock.
func restoredEpoch(highest int64, asOf, now time.Time) int64 {
	age := now.Unix() - asOf.Unix()
	epoch := max(highest+1+age, epochsSkipped+now.Unix()-clockEpochUTC)
	if age < 0 || epoch > clockEpochMax {
		return min(highest+epochsSkipped, math.MaxInt32)
	}
	return epoch
}

// raiseLeaderEpoch stores the restoredEpoch. copied is the highest epoch in a cluster's backup, and source may be nil.
func raiseLeaderEpoch(tx *store.Tx, m local.Machine, copied base.LeaderEpoch, source *engine.Defaults) error {
	stored, err := number(tx.Get(engine.LeaderEpochSetting))
	if err != nil {
		return fmt.Errorf("setting %q: %w", engine.LeaderEpochSetting, err)
	}
	now := m.Clock.Now()
	asOf := now
	if source != nil {
		asOf = source.AsOf
	}
	// A cluster's backup has a stored epoch only after a download, which counts the bucket's writers in it.
	epoch := restoredEpoch(int64(stored)+int64(max(copied, 0)), asOf, now)
	return tx.Set(engine.LeaderEpochSetting, binary.BigEndian.AppendUint64(nil, uint64(epoch)))
}
