package raftmeta

import (
	"errors"
	"slices"
)

// PlanUpkeep returns the maintenance commands that the controller should propose now, at most one
// per shard. They replace lost and corrupt replicas, move replicas off draining nodes, rebuild the
// replicas of dead nodes, adjust the metadata shard's voters and observers, and grow single-replica
// shards (see [PlanGrowth]). When none of that is needed or in progress, they balance replicas, and
// then leaders, except on [Image.WithoutBalancing]. Empty shards that block a drain are deleted before
// anything else.
//
// gone lists the nodes that have been down or hung for longer than a restart takes. Moves do not wait for
// these nodes if there is an alternative.
//
// New moves start only while fewer than movesMax data shards are moving, not counting moves that
// are blocked until a node returns. A movesMax of 0 or less means no limit. Call PlanUpkeep again
// whenever the image or gone changes. It returns no commands when everything is done or in
// progress.
//
// The error describes the work that cannot be done, with *Error values like those of [PlanDrain]
// and [PlanReplaceLost]. The commands for the remaining work are returned along with it.
func PlanUpkeep(img *Image, movesMax int, gone []NodeID) ([]Command, error) {
	u := maintenancePlan{img: img, left: movesMax, limited: movesMax > 0, planned: make(map[ShardID]bool)}
	moves, waiting, err := redirect(img, gone)
	u.add(moves)
	errs := []error{err}
	for s := range img.Shards() {
		if s.Moving() && img.quorum(s) == quorumLive && !slices.Contains(waiting, s.ID) {
			u.busy = true
			if s.Kind != ShardMetadata {
				u.left--
			}
		}
	}
	moves, err = PlanReplaceLost(img)
	u.add(moves)
	errs = append(errs, err)
	for b := range img.Brokers() {
		if b.Draining {
			moves, err := PlanDrain(img, b.ID)
			u.add(moves)
			if deletions := planDeleteEmpty(img, b.ID, moves); len(deletions) > 0 {
				// The other plans could move the shards that are about to be deleted.
				return deletions, nil
			}
			errs = append(errs, err)
		}
	}
	moves, err = replaceDead(img)
	u.add(moves)
	errs = append(errs, err)
	if m := PlanMetadata(img); m != nil {
		u.add([]*MoveShard{m})
	}
	switch c := PlanGrowth(img).(type) {
	case nil:
	case *MoveShard:
		u.add([]*MoveShard{c})
	default:
		u.commands = append(u.commands, c)
	}
	if img.noBalancing {
		return u.commands, errors.Join(errs...)
	}
	if !u.busy && img.settings.GrowTo == 0 { // during growth, balancing would move sole replicas that are about to be joined by others
		u.add(balance(img, movesMax))
	}
	if !u.busy {
		for _, c := range PlanLeaders(img) {
			u.commands = append(u.commands, c)
		}
	}
	return u.commands, errors.Join(errs...)
}

// WithoutBalancing returns a copy of img on which [PlanUpkeep] balances neither replicas nor leaders.
func (img *Image) WithoutBalancing() *Image {
	c := *img
	c.noBalancing = true
	return &c
}

// maintenancePlan collects the commands of PlanUpkeep.
type maintenancePlan struct {
	img      *Image
	commands []Command
	planned  map[ShardID]bool
	busy     bool // a move is in progress or needed
	left     int  // how many more data shards may start moving
	limited  bool
}

func (u *maintenancePlan) add(moves []*MoveShard) {
	for _, m := range moves {
		u.busy = true
		s := u.img.Shard(m.Shard)
		// Retargeting a move in progress does not count against the limit.
		starts := s.Kind != ShardMetadata && !s.Moving()
		if u.planned[m.Shard] || starts && u.limited && u.left <= 0 {
			continue
		}
		if starts {
			u.left--
		}
		u.planned[m.Shard] = true
		u.commands = append(u.commands, m)
	}
}
