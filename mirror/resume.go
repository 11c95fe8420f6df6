package mirror

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// resumption is a cursor that is about to resume.
type resumption struct {
	*cursor
	start     int64             // of the source partition
	committed mirrorstate.State // in the source group; zero if there is none
}

// readCommits sets the states of cursors from the source group. It needs only the source, so that the lag and the errors
// are committed also while the target is unreachable. It returns the cursors that have not failed.
func (c *copier) readCommits(ctx context.Context, cursors []*cursor) (all []*resumption) {
	topics := topicsOf(cursors, func(r *route) *topic { return r.source })
	commits, starts := c.source.committed(ctx, c.member.group, partitionsOf(topics...)), c.source.offsetsAt(ctx, leadersOf(topics...), adminclient.Earliest)
	isCopying := make(map[string]bool)
	for tp := range leadersOf(topics...) { // a faulty response may name other topics too
		s, r := mirrorstate.Decode(commits[tp].offset, commits[tp].metadata), c.routes[tp.Topic]
		isCopying[tp.Topic] = isCopying[tp.Topic] || s.Epoch > 0
		r.paired = r.paired || s.Paired && s.Source == r.source.id
	}
	for _, cur := range cursors {
		commit, start, source := commits[cur.TopicPartition], starts.Of(cur.Topic, cur.Partition), cur.route.source
		if err := cmp.Or(commit.err, c.source.partitionError(source, cur.Partition, start.Err)); err != nil {
			c.fail(cur, err)
			continue
		}
		one := &resumption{cursor: cur, start: start.At}
		var committed *mirrorstate.State
		if commit.offset >= 0 {
			committed = new(mirrorstate.Decode(commit.offset, commit.metadata))
			one.committed = *committed
			if committed.Reset && committed.Synced == 0 && committed.Next > start.At { // later deletions count, also before it resumes
				deleted, err := c.source.deletions(ctx, source, cur.Partition)
				if err != nil {
					c.fail(cur, err)
					continue
				}
				if deleted != nil {
					committed.NeedsTombstonesFrom = deleted.TombstonesFrom
				}
				committed.Synced = cur.route.sourceNow(c.wall)
			}
		}
		initial := mirrorstate.State{Checkpoint: one.atStart()}
		if cur.route.recreated || isCopying[cur.Topic] { // the partition is younger than the mirror, so all its records count
			initial.Next = 0
		}
		cur.state = c.tracker.adopt(cur.TopicPartition, committed, initial)
		if c.cfg.DeleteAfter > 0 && cur.originals == nil {
			cur.originals = newOriginals(c.wall, cur.state.Copies, c.cfg.DeleteAfter, c.wasStandby)
		}
		all = append(all, one)
	}
	return all
}

func (r *resumption) atStart() mirrorstate.Checkpoint {
	return mirrorstate.Checkpoint{Source: r.route.source.id, Partition: r.Partition, Next: r.start}
}

// topicsOf returns a topic for each route of cursors, which are in the order of copier.cursors.
func topicsOf(cursors []*cursor, pick func(*route) *topic) (topics []*topic) {
	for _, cur := range cursors {
		topics = append(topics, pick(cur.route))
	}
	return slices.Compact(topics)
}

// copyTime is how long the running cursors have the link before further ones resume.
const copyTime = fetchWait + windowTime

// resumeAll resumes cursors, or fails them. ends has the end offsets of the target, from a survey that began at surveyed.
//
// A link that large records fill may break before all are verified, which voids the proofs. The cursors then resume in
// groups that grow while the link keeps up, and some are left to a later survey, so that the others copy meanwhile.
func (c *copier) resumeAll(ctx context.Context, all []*resumption, ends adminclient.Offsets, surveyed time.Time) {
	unusable := make(map[*route]error)
	for _, one := range all {
		if _, ok := unusable[one.route]; !ok {
			unusable[one.route] = c.readStored(ctx, one.route)
		}
	}
	wasFullAfter := func(t time.Time) bool { return c.source.link.wasFullAfter(t) || c.target.link.wasFullAfter(t) }
	if !wasFullAfter(time.Now().Add(-extensionTime)) {
		c.resumeEach(ctx, all, ends, unusable)
		return
	}
	sliceEnd, isOver := time.Now().Add(time.Since(surveyed)), false // further surveys take at most half of the time
	for _, left := range c.byBacklog(all) {
		for size := 1; len(left) > 0 && !isOver; {
			n, began := min(size, len(left)), time.Now()
			c.resumeEach(ctx, left[:n], ends, unusable)
			left, size = left[n:], 2*size
			if wasFullAfter(began) {
				size, isOver = 1, time.Now().After(sliceEnd) && slices.ContainsFunc(c.cursors, func(cur *cursor) bool { return cur.running })
			}
		}
		for _, one := range left {
			one.retryAt = time.Now().Add(copyTime)
		}
	}
}

// byBacklog returns the cursors that are known to have a backlog, and then the others. Each part is shuffled, so that
// no cursor is always too late.
func (c *copier) byBacklog(all []*resumption) (parts [2][]*resumption) {
	for _, i := range rand.Perm(len(all)) {
		one, part := all[i], 1
		c.tracker.updatePartition(one.TopicPartition, func(p *partitionView) {
			if p.end > one.state.Next {
				part = 0
			}
		})
		parts[part] = append(parts[part], one)
	}
	return parts
}

// resumeEach resumes cursors in parallel, or fails them. unusable has the errors of their routes.
func (c *copier) resumeEach(ctx context.Context, all []*resumption, ends adminclient.Offsets, unusable map[*route]error) {
	errs := inParallel(all, func(one *resumption) error {
		if err := cmp.Or(c.leaderError(one.cursor, ends), unusable[one.route]); err != nil {
			return err
		}
		return c.resume(ctx, one, ends)
	})
	for i, one := range all {
		cur := one.cursor
		c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) {
			p.state, p.resumed, p.verified = cur.state, errs[i] == nil, c.tracker.tickLocked()
		})
		if errs[i] != nil {
			c.fail(cur, errs[i])
			continue
		}
		cur.running, cur.leader, cur.markEnd, cur.markAt = true, cur.route.source.leaders[cur.Partition], 0, 0
		cur.sourceDials, cur.targetDials = c.fetcher.client.dials.Load(), c.producer.dials.Load()
		cur.rewind()
	}
}

// leaderError returns the error of a target partition that a cursor writes to. It would hold up the rounds of all others.
func (c *copier) leaderError(cur *cursor, ends adminclient.Offsets) error {
	target := cur.route.target
	if cur.lacksPartition() {
		return cmp.Or(cur.route.addErr, c.target.partitionError(target, cur.Partition, kerr.UnknownTopicOrPartition))
	}
	from, to := int32(0), target.partitions()
	if !c.mayMove(cur.route) {
		from, to = cur.Partition, cur.Partition+1
	}
	for n := from; n < to; n++ {
		if err := ends.Of(target.name, n).Err; err != nil {
			return c.target.partitionError(target, n, err)
		}
	}
	return nil
}

// readStored reads the checkpoints of a route from the target group, with exactly-once. The producer has no open
// transaction, and has fenced its predecessor.
func (c *copier) readStored(ctx context.Context, r *route) error {
	if !c.cfg.ExactlyOnce {
		return nil
	}
	stored := make([]mirrorstate.Checkpoint, len(r.cursors))
	// This also connects the producer to the group's coordinator, which would otherwise delay its first transaction.
	for _, commit := range c.target.through(c.producer.client).committed(ctx, c.producer.group, partitionsOf(r.target)) {
		if commit.err != nil {
			return commit.err
		}
		for _, one := range mirrorstate.DecodeCheckpoints(commit.metadata) {
			if n := int(one.Partition); n >= 0 && n < len(stored) && one.Compare(stored[n]) > 0 {
				stored[n] = one
			}
		}
	}
	for n, cur := range r.cursors {
		cur.stored = stored[n]
	}
	return nil
}

// resume sets a cursor's state to the latest checkpoint that fits the source, and checks it against the target. It
// changes nothing but that cursor.
func (c *copier) resume(ctx context.Context, r *resumption, ends adminclient.Offsets) error {
	if err := c.verifyStop(ctx, r.cursor); err != nil {
		return err
	}
	s, stored := r.state, r.stored
	if r.committed.Epoch > 0 {
		stored.Doubtful = s.Doubtful || !r.committed.Allows(stored.Next) || r.committed.Compare(stored.Previous()) < 0
	} else { // it may be a clone's, and must not skip records without evidence
		stored.Doubtful = s.Doubtful || stored.Next > r.start
	}
	known := []mirrorstate.Checkpoint{s.Checkpoint, r.committed.Checkpoint, stored}
	slices.SortStableFunc(known, func(a, b mirrorstate.Checkpoint) int { return b.Compare(a) })
	epoch, isFirst := known[0].Epoch+1, known[0].Epoch == 0 && !s.Reset
	if c.cfg.ExactlyOnce {
		epoch += rand.Int64N(epochStepMax)
	}
	if s.Reset {
		known = []mirrorstate.Checkpoint{s.Checkpoint}
	}
	chosen, discarded, err := c.choose(ctx, r, known)
	if err == nil {
		err = c.verifyTarget(ctx, r.cursor, chosen)
	}
	if err != nil {
		return err
	}
	if stored.ForkedFrom(chosen) {
		return fmt.Errorf("%w: another source, such as a clone of this one, writes to group %q on the target; give each its own name",
			ErrNameInUse, c.producer.group)
	}
	if c.cfg.ExactlyOnce && (discarded || stored.Fork > chosen.Fork) {
		chosen.Fork, chosen.Base = epoch, chosen.Next
	}
	earlier := int64(-1)
	if isFirst {
		earlier, err = c.earlierCopy(ctx, r.cursor, ends)
		if err != nil {
			return err
		}
	}

	recordsFrom := r.start
	isFresh := s.Synced == 0 && earlier < 0 && chosen.Next <= r.start && r.route.source.isCompacted()
	if isFresh || chosen.Next < r.start {
		deleted, err := c.source.deletions(ctx, r.route.source, r.Partition)
		if err != nil {
			return err
		}
		if deleted != nil {
			recordsFrom = min(r.start, deleted.RecordsFrom) // the deleted offsets may have had only transaction markers
		}
		if deleted != nil && isFresh {
			s.NeedsTombstonesFrom = deleted.CompactedTo
		}
	}

	var unsettled *tally
	c.tracker.updatePartition(r.TopicPartition, func(p *partitionView) { unsettled, p.unsettled = p.unsettled, nil })
	if unsettled != nil && chosen.Compare(unsettled.reached) == 0 && chosen.Compare(s.Checkpoint) > 0 {
		c.count(r.cursor, &s, unsettled)
	}

	logger := c.cfg.Logger.With("topic", r.Topic, "partition", r.Partition)
	lostFrom := chosen.Next
	if s.Synced == 0 || discarded {
		s.Synced = r.route.sourceNow(c.wall)
	}
	if s.Kept == 0 && r.route.source.isCompacted() {
		s.Kept = max(r.route.source.bound(deleteRetention), 1)
	}
	switch {
	case discarded:
		logger.Warn("mirror: source was recreated or restored, or another mirror has the same name; records may repeat", "offset", chosen.Next)
		if chosen.Epoch == 0 && known[0].Source != chosen.Source { // all records of a recreated topic count
			lostFrom = 0
		}
	case earlier >= 0:
		logger.Warn("mirror: the target has copies, but their checkpoint has expired or was deleted; records may repeat", "offset", chosen.Next)
		lostFrom, s.Synced = min(earlier+1, lostFrom), longAgo
	case isFirst && chosen.Next > 0:
		logger.Info("mirror: no checkpoint; starting at the log start", "offset", chosen.Next)
	}
	if (discarded || isFirst && r.route.recreated) && r.route.source.isCompacted() {
		s.DeletionsMissing = true // the target keeps keys that the source no longer has
	}
	if lostFrom < recordsFrom {
		logger.Error("mirror: records were deleted from the source before they were copied", "from", lostFrom, "to", r.start)
		s.Lost, s.LostAt = s.Lost+r.start-lostFrom, mirrorstate.Now()
	}
	chosen.Next = max(chosen.Next, r.start)
	if target := r.route.target; chosen.Read == 0 {
		end := ends.Of(target.name, r.Partition%target.partitions()).At
		if chosen.Epoch > 0 && !discarded { // a translated group must not pass what the target's producers have written since
			end = min(end, s.FromEnd)
		}
		s.From, s.FromEnd = chosen.Next, end
	}
	chosen.Partition, chosen.Epoch, chosen.Step, chosen.Doubtful = r.Partition, epoch, 0, false
	s.Checkpoint, s.Reset, s.Held = chosen, false, s.Held && !c.cfg.IgnoreTargetRetention
	s.Paired = r.route.paired
	s.Bound = 0
	if c.cfg.ExactlyOnce && r.route.source.isCompacted() {
		s.Bound = s.Next + 1
	}
	if discarded { // the offsets have other records now
		s.Copies = ""
	}
	if r.originals != nil {
		if discarded || r.originals.Next > s.Next {
			r.originals = newOriginals(c.wall, "", c.cfg.DeleteAfter, false)
		}
		s.Copies = r.originals.add(mirrorstate.Span{Next: s.Next}) // a copy whose time is unknown counts from now
	}
	r.state = s
	return nil
}

// epochStepMax bounds the random step between epochs, with which clones do not take each other's checkpoints for their own.
const epochStepMax = 1000

// longAgo stands for an unknown time in the past.
const longAgo mirrorstate.Time = 1

// choose returns the first of the checkpoints that fits the source, or else the log start. discarded reports whether one did not fit.
func (c *copier) choose(ctx context.Context, r *resumption, known []mirrorstate.Checkpoint) (_ mirrorstate.Checkpoint, discarded bool, _ error) {
	for i, one := range known {
		if one.Source == "" || i > 0 && one == known[i-1] {
			continue
		}
		switch found, err := c.findInSource(ctx, r.cursor, one); {
		case found == present || err != nil:
			return one, discarded, err
		case found == removed && !one.Doubtful:
			if r.committed.Epoch > 0 && one.Compare(r.committed.Checkpoint) > 0 { // no remaining record is skipped, but a restore would hide deleted ones
				c.cfg.Logger.Warn("mirror: the checkpoint is ahead of the source group, and its record is gone; if the source was restored, reset the group",
					"topic", r.Topic, "partition", r.Partition, "offset", one.Next)
			}
			return one, discarded, nil
		}
		discarded = true
	}
	return r.atStart(), discarded, nil
}

// markersMax is how many offsets before the target's end earlierCopy looks, because transaction markers may follow a record.
const markersMax = 4

// earlierCopy returns the source offset of the last record in the target partition, or -1 if that is not a copy from the
// cursor's partition. Another mirror may have made it, so it can show a loss, but cannot replace a checkpoint.
func (c *copier) earlierCopy(ctx context.Context, cur *cursor, ends adminclient.Offsets) (int64, error) {
	target := cur.route.target
	n := cur.Partition % target.partitions()
	end, p := ends.Of(target.name, n).At, c.target.probe(target, n)
	if end <= 0 {
		return -1, nil
	}
	reached, stable, err := p.reaches(ctx, end)
	var last *recordbatch.Record
	for offset := end - 1; reached && offset >= max(end-markersMax, 0) && last == nil && err == nil; offset-- {
		last, _, err = p.recordAt(ctx, offset, stable)
	}
	if last != nil {
		if origin, ok := originOf(last, cur.origin); ok {
			return origin, nil
		}
	}
	if isAny(err, kerr.TopicAuthorizationFailed, errWithheld) {
		return -1, nil
	}
	return -1, err
}
