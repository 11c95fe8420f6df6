package raftmeta

// PlanGrowth returns the next command that grows shards from a single replica to Settings.GrowTo,
// as after a bootstrap on a single node; see [Found]. It returns nil while there are too few
// nodes, and when everything is done or in progress.
//
// Growth finishes only after a second pass over the shards, because a topic may have been created
// in the meantime. Setting a different default replication factor cancels it.
func PlanGrowth(img *Image) Command {
	to := img.settings.GrowTo
	if to == 0 || len(newLoad(img).eligible) < to {
		return nil
	}
	left := false
	for s := range img.Shards() {
		if s.Kind == ShardMetadata || s.targetFactor() != 1 || img.quorum(s) == quorumLost {
			continue
		}
		left = true
		if img.quorum(s) != quorumLive {
			continue
		}
		if m, err := PlanReplicationFactor(img, s.ID, to); err == nil && m != nil {
			return m
		}
	}
	if left {
		return nil
	}
	return &SetClusterSetting{Setting: SettingDefaultReplicationFactor, Value: uint64(to)}
}
