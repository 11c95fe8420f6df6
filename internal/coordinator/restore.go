package coordinator

import (
	"context"
	"time"
)

// RemoveAllMembers returns the records that empty every group in a partition, as if all sessions had expired at now. The
// groups keep their offsets. replay is as Log.Replay, and no Coordinator may have loaded the partition. If only a prefix of
// the records is appended, another call returns the rest.
func RemoveAllMembers(ctx context.Context, replay func(context.Context, func(Entry) error) error, now time.Time) ([]KV, error) {
	t := &tx{state: newState(), date: now}
	err := replay(ctx, func(e Entry) error {
		_, err := t.replay(e)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, id := range sortedKeys(t.groups) {
		g := t.groups[id]
		if c := g.classic; c != nil && c.value != nil && len(c.value.members) > 0 {
			t.emit(&classicRecord{id, &classicValue{protocolType: c.value.protocolType, generation: c.value.generation, stateMs: t.nowMs()}})
		}
		if len(g.members) > 0 {
			epoch := max(g.epoch(), g.assignmentEpoch) + 1
			t.emit(&groupRecord{id, &groupValue{epoch: epoch, emptyMs: t.nowMs()}})
			t.emit(&targetRecord{id, &targetValue{epoch}})
		}
		for _, member := range g.sortedMembers() {
			t.remove(g, g.members[member])
		}
	}
	for _, id := range sortedKeys(t.shares) {
		for _, member := range sortedKeys(t.shares[id].members) {
			t.emit(&shareCurrentRecord{id, member, nil})
			t.emit(&shareMemberRecord{id, member, nil})
		}
	}
	return t.records, nil
}
