package history

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// groupPartition is the key of a committed offset.
type groupPartition struct {
	group string
	Partition
}

// groupFacts holds the observations about one partition of a group.
type groupFacts struct {
	commits []int // excluding failed commits
	fetches []int // successful only
	owns    []int
}

// checkGroups checks committed offsets and partition ownership (invariants 13 and 14).
func (c *checker) checkGroups() {
	all := make(map[groupPartition]*groupFacts)
	of := func(group string, p Partition) *groupFacts {
		k := groupPartition{group, p}
		if all[k] == nil {
			all[k] = &groupFacts{}
		}
		return all[k]
	}
	for i, o := range c.ops {
		switch a := o.Action.(type) {
		case Commit:
			if o.Outcome == OK {
				c.report.Commits++
			}
			if o.Outcome != Failed {
				g := of(a.Group, a.Partition)
				g.commits = append(g.commits, i)
			}
		case Committed:
			if o.Outcome == OK {
				g := of(a.Group, a.Partition)
				g.fetches = append(g.fetches, i)
			}
		case Own:
			g := of(a.Group, a.Partition)
			g.owns = append(g.owns, i)
		}
	}
	for _, k := range slices.SortedFunc(maps.Keys(all), func(a, b groupPartition) int {
		return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Number, b.Number))
	}) {
		c.checkCommitted(k, all[k])
		c.checkOwners(k, all[k])
	}
}

// checkCommitted compares fetched offsets with committed offsets.
func (c *checker) checkCommitted(k groupPartition, g *groupFacts) {
	found := false
	for _, i := range g.fetches {
		fetch := c.ops[i]
		value := fetch.Result.Offset
		var writers []int
		for _, w := range g.commits {
			if c.ops[w].Action.(Commit).Offset == value && c.ops[w].Start <= fetch.End {
				writers = append(writers, w)
			}
		}
		if startAsNone(value) != None && len(writers) == 0 {
			found = true
			c.violated(13, []int{i}, "%s of group %s: offset %d was never committed", k.Partition, k.group, value)
			continue
		}
		// A commit that ended before the fetch began overwrites the initial state and every commit
		// that ended before it began.
		for _, w := range g.commits {
			newer := c.ops[w]
			if newer.Outcome != OK || newer.End >= fetch.Start || newer.Action.(Commit).Offset == value {
				continue
			}
			hidden := !slices.ContainsFunc(writers, func(j int) bool { return c.ops[j].Outcome != OK || c.ops[j].End >= newer.Start })
			if hidden {
				found = true
				c.violated(13, append([]int{i, w}, writers...), "%s of group %s is at %d again after %d was committed", k.Partition, k.group, value, newer.Action.(Commit).Offset)
				break
			}
		}
	}
	if found {
		return // porcupine would report the same violation
	}
	events := slices.Concat(g.commits, g.fetches)
	slices.Sort(events)
	fetched := make(map[int64]bool)
	for _, i := range g.fetches {
		fetched[c.ops[i].Result.Offset] = true
	}
	for first, last := 0, 0; first < len(events); first = last {
		last = c.nextQuiescent(events, min(first+pieceOps, len(events)))
		state := int64(None)
		var piece []porcupine.Operation
		if first > 0 {
			state = anyOffset
		}
		for n, i := range events[:last] {
			o := c.ops[i]
			a, isCommit := o.Action.(Commit)
			end := o.End
			if o.Outcome == Unknown {
				end = Never
				if isCommit && !fetched[a.Offset] {
					continue // never observed, so treat it as not applied
				}
			}
			if n < first && end < c.ops[events[first]].Start {
				continue
			}
			piece = append(piece, porcupine.Operation{Input: registerInput{isCommit, startAsNone(a.Offset)}, Output: startAsNone(o.Result.Offset), Call: int64(o.Start), Return: int64(end)})
		}
		switch r, _ := porcupine.CheckOperationsVerbose(registerModel(state), piece, c.pieceTime); r {
		case porcupine.Unknown:
			c.report.Timeouts++
		case porcupine.Illegal:
			c.violated(13, []int{events[first], events[last-1]}, "%s of group %s: the %d commits and fetches between these calls are not linearizable", k.Partition, k.group, len(piece))
		}
	}
}

// startAsNone counts offset 0 as the initial state. A group has that offset without a commit of the program: in an added
// partition, and where a member has started. It must still never return to it.
func startAsNone(offset int64) int64 {
	if offset == 0 {
		return None
	}
	return offset
}

// nextQuiescent returns the index of the first event, at or after from, that starts while no
// earlier event is in flight. No earlier event can have observed it. events must be sorted by start
// time. Commits of unknown outcome are ignored, as they may stay in flight forever.
func (c *checker) nextQuiescent(events []int, from int) int {
	var busy time.Duration
	for n, i := range events {
		if n >= from && c.ops[i].Start > busy {
			return n
		}
		if c.ops[i].Outcome != Unknown {
			busy = max(busy, c.ops[i].End)
		}
	}
	return len(events)
}

// anyOffset is the state of a register that has not been read yet.
const anyOffset = int64(-2)

type registerInput struct {
	write bool
	value int64
}

// registerModel returns the porcupine model of a committed offset.
func registerModel(state int64) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state },
		Step: func(state, input, output any) (bool, any) {
			in := input.(registerInput)
			if in.write {
				return true, in.value
			}
			return state == output || state == anyOffset, output
		},
	}
}

// checkOwners detects two owners in one generation, and commits accepted from former owners.
func (c *checker) checkOwners(k groupPartition, g *groupFacts) {
	type key struct {
		number    int64
		described bool
	}
	owner := make(map[key]int)
	var reported []int // Own ops reported by the members themselves
	for _, i := range g.owns {
		own := c.ops[i].Action.(Own)
		if !own.Described {
			reported = append(reported, i)
		}
		if own.Generation == None {
			continue
		}
		by := key{own.Generation, own.Described}
		if j, ok := owner[by]; !ok {
			owner[by] = i
			c.report.Owners++
		} else if other := c.ops[j].Action.(Own); other.Member != own.Member {
			c.violated(14, []int{i, j}, "%s of group %s has two owners in generation %d: %s and %s", k.Partition, k.group, own.Generation, other.Member, own.Member)
		}
	}
	for _, i := range g.commits {
		o := c.ops[i]
		if o.Outcome != OK {
			continue
		}
		commit := o.Action.(Commit)
		// Find the last member that was assigned the partition before the commit began, unless an
		// assignment was in progress then.
		last := -1
		for _, j := range reported {
			own := c.ops[j]
			if own.Start < o.Start && own.End >= o.Start {
				last = -1 // the latest owner is ambiguous
				break
			}
			if own.End < o.Start && (last < 0 || own.Start >= c.ops[last].Start) {
				last = j
			}
		}
		if last < 0 {
			continue
		}
		own := c.ops[last].Action.(Own)
		known := own.Generation != None && commit.Generation != None
		if own.Member != commit.Member && (!known || commit.Generation < own.Generation) {
			c.violated(14, []int{last, i}, "%s of group %s: a commit of member %s was accepted when %s was the owner", k.Partition, k.group, commit.Member, own.Member)
		}
	}
}
