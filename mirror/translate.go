package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// TranslateGroups commits, for each consumer group of the source, the target offsets at which it continues. The result is
// exact with [Config.ExactlyOnce] and read_committed consumers. Otherwise records may repeat, but none is skipped.
//
// The group must have no members on the target, and should be stopped on the source. Each topic that it has consumed
// must have the same partition count on both sides. Since the mirror began, its target must have had no other source, and
// each record must have kept its partition number. The mirror need not be running.
//
// If a group is ahead of the mirror, the error matches [ErrNotCopied]: call [Mirror.Flush] and try again. The groups are
// translated in order, up to the first error. All offsets of a group are found before any is committed.
//
// An offset on the target never moves back. Where a group is further ahead there, it keeps that offset. All other partitions
// and groups are translated, and the error matches [ErrGroupAhead].
//
// A partition without a committed offset gets none. Records that the target had before the mirror's first start or last
// reset count as read, unless they follow earlier copies from this source and the source lacks them.
func (m *Mirror) TranslateGroups(ctx context.Context, groups ...string) error {
	return m.translateGroups(ctx, groups, false)
}

// RewindGroups is [Mirror.TranslateGroups], but also moves offsets on the target back, for example after a rehearsal.
func (m *Mirror) RewindGroups(ctx context.Context, groups ...string) error {
	return m.translateGroups(ctx, groups, true)
}

func (m *Mirror) translateGroups(ctx context.Context, groups []string, rewind bool) error {
	return m.connected(ctx, func(ctx, _ context.Context, source, target *cluster) (err error) {
		t := translator{cfg: &m.cfg, source: source, target: target, rewind: rewind}
		t.sources, err = source.list(ctx, m.cfg.sourceTopics())
		if err != nil {
			return err
		}
		t.targets, err = target.list(ctx, m.cfg.targetTopics())
		if err != nil {
			return err
		}
		for _, group := range groups {
			if err := t.translate(ctx, group); err != nil {
				return fmt.Errorf("translation of group %q failed: %w", group, err)
			}
		}
		if len(t.ahead) > 0 {
			return fmt.Errorf("%w: %s", ErrGroupAhead, strings.Join(t.ahead, "; "))
		}
		return nil
	})
}

type translator struct {
	cfg              *Config
	source, target   *cluster
	sources, targets map[string]*topic
	rewind           bool
	ahead            []string // describes, for each group and topic, the offsets that were kept
}

func (t *translator) translate(ctx context.Context, group string) error {
	if group == "" || mirrorstate.IsMirrorGroup(group) {
		return errors.New("it is not a consumer's group")
	}
	topics := slices.SortedFunc(maps.Values(t.sources), byName)
	for _, topic := range topics {
		if topic.err != nil {
			return topic.err
		}
	}
	consumed := t.source.committed(ctx, group, partitionsOf(topics...))
	copied := t.source.committed(ctx, mirrorstate.SourcePrefix+t.cfg.Name, partitionsOf(topics...))
	translated, sourceOf := make(map[base.TopicPartition]commit), make(map[*topic]string)
	for _, source := range topics {
		var partitions []int32
		for tp := range leadersOf(source) {
			if err := cmp.Or(consumed[tp].err, copied[tp].err); err != nil {
				return err
			}
			if consumed[tp].offset >= 0 {
				partitions = append(partitions, tp.Partition)
			}
		}
		if len(partitions) == 0 {
			continue
		}
		target := t.targets[t.cfg.Topics[source.name]]
		if target.err != nil {
			return target.err
		}
		if other, ok := sourceOf[target]; ok {
			return fmt.Errorf("topics %q and %q have the same target %q", other, source.name, target.name)
		}
		sourceOf[target] = source.name
		if source.partitions() != target.partitions() {
			return fmt.Errorf("topic %q has %d partitions, and its target %q has %d", source.name, source.partitions(), target.name, target.partitions())
		}
		for tp := range leadersOf(source) { // also those without an offset, whose copies would precede the group's
			if at := mirrorstate.Decode(copied[tp].offset, copied[tp].metadata); at.Moved && at.Source == source.id {
				return fmt.Errorf("records of %s/%d were routed to other partitions of %q, which is a table or had another partition count", tp.Topic, tp.Partition, target.name)
			}
		}
		bounds, offsets := t.target.bounds(ctx, target), make([]int64, source.partitions())
		errs := inParallel(partitions, func(n int32) (err error) {
			tp := source.partition(n)
			at := mirrorstate.Decode(copied[tp].offset, copied[tp].metadata)
			if at.Source != source.id || at.Next < consumed[tp].offset {
				return fmt.Errorf("%w: the group is at %s/%d@%d, and the mirror at %d", ErrNotCopied, tp.Topic, n, consumed[tp].offset, max(at.Next, 0))
			}
			start, end, err := bounds.Of(target.partition(n))
			switch {
			case err != nil:
				return fmt.Errorf("target %w", err)
			case at.Target != "" && (at.Target != target.id || at.To != n) || max(at.End, at.FromEnd) > end || at.Stopped != "":
				return t.target.partitionError(target, n, ErrTargetChanged)
			case start < at.FromEnd:
				back := wayBack{source: t.source.probe(source, n), target: t.target.probe(target, n), start: start, end: at.FromEnd}
				offsets[n], err = back.firstUnread(ctx, consumed[tp].offset, at.From)
				if err != nil || offsets[n] >= 0 {
					return err
				}
			}
			switch {
			case consumed[tp].offset >= at.From && at.Epoch > 0: // the group needs no earlier record of the target
				start = max(start, at.FromEnd)
			case at.Target == "":
				at.End = end
			}
			s := search{probe: t.target.probe(target, n), origin: originPrefix(source.id, n), wanted: consumed[tp].offset}
			offsets[n], err = s.run(ctx, start, max(at.End, start))
			return err
		})
		if err := cmp.Or(errs...); err != nil {
			return err
		}
		partitions, err := t.movable(ctx, group, target, bounds, partitions, offsets)
		if err != nil {
			return err
		}
		for _, n := range partitions {
			translated[target.partition(n)] = commit{offset: offsets[n], metadata: consumed[source.partition(n)].metadata}
		}
	}
	if len(sourceOf) == 0 {
		return fmt.Errorf("it has no committed offset in topics %q", t.cfg.sourceTopics())
	}
	if len(translated) == 0 {
		return nil
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	for _, err := range t.target.commit(ctx, req, translated) {
		if isAny(err, kerr.UnknownMemberID, kerr.RebalanceInProgress, kerr.IllegalGeneration) {
			return fmt.Errorf("it has members on the target: %w", err)
		}
		return err
	}
	return nil
}

// movable returns the partitions in which a group may take the translated offsets, and adds the others to t.ahead.
func (t *translator) movable(ctx context.Context, group string, target *topic, bounds adminclient.Bounds, partitions []int32, offsets []int64) ([]int32, error) {
	if t.rewind {
		return partitions, nil
	}
	var movable, kept []int32
	commits := t.target.committed(ctx, group, partitionsOf(target))
	for _, n := range slices.Sorted(slices.Values(partitions)) {
		has := commits[target.partition(n)]
		if has.err != nil {
			return nil, has.err
		}
		if has.offset <= offsets[n] {
			movable = append(movable, n)
			continue
		}
		end := bounds.Ends.Of(target.name, n).At
		isAhead := has.offset > end // or by a record, and not only by transaction markers
		if err := t.target.probe(target, n).scan(ctx, offsets[n], min(has.offset, end), func(*recordbatch.Record) bool {
			isAhead = true
			return false
		}); err != nil {
			return nil, err
		}
		if isAhead {
			kept = append(kept, n)
		}
	}
	if len(kept) > 0 {
		n := kept[0]
		t.ahead = append(t.ahead, fmt.Sprintf("%q keeps its offsets in %d of %d partitions, such as %s/%d@%d instead of %d",
			group, len(kept), len(partitions), target.name, n, commits[target.partition(n)].offset, offsets[n]))
	}
	return movable, nil
}

// search finds the place of a source offset in a target partition.
type search struct {
	probe
	origin string // see originPrefix
	wanted int64
}

// run returns an offset in [start, end] from which the partition has every copy of the wanted and later records.
//
// The origins ascend, except that a mirror starts again further back after a crash. Any place where they reach the wanted
// offset will do, unless it is in a round that the crashed mirror had in flight, and that arrived after its successor's.
// Then an earlier copy precedes it by less than a round.
func (s *search) run(ctx context.Context, start, end int64) (int64, error) {
	for {
		lo, hi := start, end
		for lo < hi {
			mid, before := lo+(hi-lo)/2, int64(-1)
			if err := s.origins(ctx, mid, hi, func(r *recordbatch.Record, origin int64) bool {
				if origin < s.wanted {
					before = int64(r.Offset)
				}
				return false
			}); err != nil {
				return 0, err
			}
			if before >= 0 {
				lo = before + 1
			} else {
				hi = mid
			}
		}
		earlier, err := s.earlier(ctx, start, lo)
		if err != nil || earlier < 0 {
			return lo, err
		}
		end = earlier
	}
}

// earlier returns the offset of a wanted record among those of the last round before end, or -1.
func (s *search) earlier(ctx context.Context, start, end int64) (found int64, err error) {
	found = -1
	for span, records, bytes := int64(16), 0, 0; end > start && records <= roundEntriesMax && bytes <= 2*windowMax && found < 0 && err == nil; span *= 2 {
		from := max(end-span, start)
		err = s.origins(ctx, from, end, func(r *recordbatch.Record, origin int64) bool {
			records, bytes = records+1, bytes+len(r.Key)+len(r.Value)
			if origin >= s.wanted {
				found = int64(r.Offset)
			}
			return found < 0
		})
		end = from
	}
	return found, err
}

// origins is scan with the source offset of each record.
func (s *search) origins(ctx context.Context, from, to int64, each func(r *recordbatch.Record, origin int64) bool) error {
	var foreign error
	err := s.scan(ctx, from, to, func(r *recordbatch.Record) bool {
		origin, ok := originOf(r, s.origin)
		if !ok {
			foreign = s.wrap(fmt.Errorf("the record at offset %d has another source", r.Offset))
		}
		return ok && each(r, origin)
	})
	return cmp.Or(err, foreign)
}
