package aggregate

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// errTorn is possible because a cluster's backup that could not pause commits, or the recovery from a lost quorum, can bring
// back the source, the rows and the position as of different moments.
var errTorn = errors.New("the position does not match the rows or the source, as after a partial restore: " + startOver)

// startOver is the remedy for rows that cannot be continued.
const startOver = "raise Version, or delete this version with Log.DeleteAggregate or leat aggregate delete"

// verifiedAtOnce limits the records that are in memory while the source is compared.
const verifiedAtOnce = 64

func checksum(r *engine.Record) uint32 {
	sum := crc32.ChecksumIEEE(binary.AppendVarint(nil, base.UnixMillis(r.Timestamp)))
	return crc32.Update(crc32.Update(sum, crc32.IEEETable, r.Key), crc32.IEEETable, r.Value)
}

// verified is a position that matches the topics and the program's functions, with its sample.
type verified struct {
	aggregatestate.Stored
	sample sample
	// adopted is set if some checksums are not the stored ones but this process's, because those were unknown, or because
	// changed functions are allowed.
	adopted bool
}

func (s *session) loadVerified(ctx context.Context) (v verified, err error) {
	v.Stored, err = s.load(ctx)
	switch {
	case err != nil:
		return v, err
	case v.TableID != aggregatestate.ID(s.rows.Topic.ID):
		return v, engine.WithTopic(s.name, engine.ErrTopicDeleted)
	case v.SourceID != aggregatestate.ID(s.opts.Source.ID):
		return v, fmt.Errorf("%w: the rows are from another topic, or %q was created again: %s", ErrMissingHistory, s.opts.Source.Name, startOver)
	}
	if err := cmp.Or(s.compareType(&v, &v.ZeroRow, s.opts.Folder.zeroRow()), s.compareType(&v, &v.RowType, s.opts.Folder.rowType())); err != nil {
		return v, err
	}
	if err := s.verifySource(ctx, &v.Position); err != nil {
		return v, err
	}
	if err := s.verifyFunctions(ctx, &v); err != nil {
		return v, err
	}
	err = s.verifyRows(ctx, &v.Position)
	if err == errTorn {
		// A writer, which has passed this check itself, may have added rows since the position was read.
		if now, err := s.load(ctx); err != nil || now.At != v.At {
			return v, err
		}
	}
	return v, err
}

// compareType returns an error if a checksum of the row's type is not that of this process, unless it may be replaced.
func (s *session) compareType(v *verified, stored *uint32, own uint32) error {
	if *stored == own {
		return nil
	}
	if *stored != 0 && !s.opts.AllowChangedFunctions {
		return changeError("the row type has changed")
	}
	*stored, v.adopted = own, true
	return nil
}

func changeError(change string) error {
	return errors.New(change + ": raise Version to rebuild the rows, or set AggregateConfig.AllowChangedFunctions to keep them")
}

// verifyFunctions loads the sample, and checks that the functions still give the same rows for its records.
func (s *session) verifyFunctions(ctx context.Context, v *verified) (err error) {
	v.sample, err = s.loadSample(ctx, &v.Position)
	if err != nil {
		return err
	}
	isComplete := !slices.ContainsFunc(v.sample.Records, isUnknown)
	if isComplete && v.sample.at == s.checkedSample {
		return nil
	}
	slices.SortFunc(v.sample.Records, func(a, b aggregatestate.Sampled) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	replaced := false
	for some := range slices.Chunk(v.sample.Records, verifiedAtOnce) {
		records, err := s.readSampled(ctx, some)
		if err != nil {
			return err
		}
		for i, r := range records {
			switch stored := some[i].Sum; {
			case r == nil:
			case stored == 0, s.opts.AllowChangedFunctions && s.opts.Folder.foldAlone(r) != stored:
				some[i].Sum, replaced = stableSum(s.opts.Folder, r), true
			case contradicts(s.opts.Folder, r, stored):
				if err := s.opts.Folder.decodeError(r); err != nil { // a rebuild would stop at this record
					return fmt.Errorf("the codec no longer decodes a record that was folded: %w", err)
				}
				return changeError(fmt.Sprintf("the functions have changed or depend on the local time zone, and give other rows for topic %q partition %d offset %d",
					r.Topic, r.Partition, r.Offset))
			}
		}
	}
	v.sample.removeUnknown()
	if replaced {
		v.adopted = true
	} else {
		s.checkedSample = v.sample.at
	}
	return nil
}

// sampledGapMax is the number of offsets that are cheaper to read through than to skip.
const sampledGapMax = 64

// readSampled returns copies of the records of a sorted sample. A record is nil if it is out of reach, or if its offset has no
// committed record.
func (s *session) readSampled(ctx context.Context, sorted []aggregatestate.Sampled) ([]*engine.Record, error) {
	var runs [][]aggregatestate.Sampled
	from := 0
	for i, x := range sorted {
		isLast := i+1 == len(sorted) || sorted[i+1].Partition != x.Partition || sorted[i+1].Offset-x.Offset > sampledGapMax
		if isLast {
			runs = append(runs, sorted[from:i+1])
			from = i + 1
		}
	}
	records, err := fanout.Map(runs, func(run []aggregatestate.Sampled) ([]*engine.Record, error) { return s.readRun(ctx, run) })
	return slices.Concat(records...), err
}

func (s *session) readRun(ctx context.Context, run []aggregatestate.Sampled) ([]*engine.Record, error) {
	part, err := s.opts.Source.Partition(run[0].Partition)
	if err != nil {
		return nil, err
	}
	records := make([]*engine.Record, len(run))
	for r, err := range consume.Between(ctx, s.env.Env.Env, part, run[0].Offset, run[len(run)-1].Offset+1) {
		if isOutOfReach(err) {
			break
		} else if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(run, func(x aggregatestate.Sampled) bool { return x.Offset == r.Offset }); i >= 0 {
			records[i] = clone(r)
		}
	}
	return records, nil
}

// isOutOfReach reports whether a record has been deleted, or is only in a bucket that fails. The aggregate has counted it, and can
// continue without it.
func isOutOfReach(err error) bool {
	return errors.Is(err, engine.ErrOffsetOutOfRange) || errors.Is(err, storetype.ErrRemote)
}

// verifyRows checks that the table ends with the rows of the position's commit. Only expiry can have removed them.
func (s *session) verifyRows(ctx context.Context, p *aggregatestate.Position) error {
	part := s.rows.Topic.Partitions()[0]
	end, err := part.End(ctx, false)
	if err != nil {
		return err
	}
	rows := 0
	for r, err := range consume.Between(ctx, s.env.Env.Env, part, min(p.Wrote.From, end), end) {
		if err != nil {
			return err
		}
		if r.Value != nil {
			rows++
		}
		if rows > p.Wrote.Rows {
			return errTorn
		}
	}
	if rows == 0 && max(s.env.Guard.Read().Reached, p.Expired) < p.Wrote.Until {
		return errTorn
	}
	return nil
}

// verifySource checks that each partition still has the last record that was folded.
func (s *session) verifySource(ctx context.Context, p *aggregatestate.Position) error {
	ends, err := s.env.Topics.Ends(ctx, s.opts.Source)
	if err != nil {
		return err
	}
	if len(ends) < len(p.Partitions) {
		return errTorn
	}
	for parts := range slices.Chunk(s.opts.Source.Partitions()[:len(p.Partitions)], verifiedAtOnce) {
		errs := make([]error, len(parts))
		fanout.Each(len(parts), func(i int) {
			number := parts[i].Number
			errs[i] = s.verifyPartition(ctx, parts[i], p.Partitions[number], ends[number])
		})
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) verifyPartition(ctx context.Context, part *catalog.Partition, at aggregatestate.Progress, end base.Offset) error {
	if at.Next > end {
		return errTorn
	}
	if at.Read == 0 {
		return nil
	}
	for r, err := range consume.Between(ctx, s.env.Env.Env, part, at.Read-1, at.Read) {
		switch {
		case isOutOfReach(err):
			return nil
		case err != nil:
			return err
		case checksum(r) == at.Sum:
			return nil
		default:
			return errTorn
		}
	}
	if s.opts.Source.HasStreams() { // compaction has removed a deleted event, or an announcement
		return nil
	}
	return errTorn
}
