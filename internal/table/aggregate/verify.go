package aggregate

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// errTorn is possible because a cluster's backup that could not pause commits, or the recovery from a lost quorum, can bring
// back the source, the rows and the position as of different moments.
var errTorn = errors.New("the position does not match the rows or the source, as after a partial restore: raise Version, or delete the table")

// verifiedAtOnce limits the records that are in memory while the source is compared.
const verifiedAtOnce = 64

func checksum(r *engine.Record) uint32 {
	sum := crc32.ChecksumIEEE(binary.AppendVarint(nil, base.UnixMillis(r.Timestamp)))
	return crc32.Update(crc32.Update(sum, crc32.IEEETable, r.Key), crc32.IEEETable, r.Value)
}

// loadVerified returns the position, if it matches the topics and the program's functions. If other functions are allowed, the
// result has their checksums.
func (s *session) loadVerified(ctx context.Context) (stored, error) {
	p, err := s.load(ctx)
	switch {
	case err != nil:
		return p, err
	case p.TableID != aggregatestate.ID(s.rows.Topic.ID):
		return p, engine.WithTopic(s.name, engine.ErrTopicDeleted)
	case p.SourceID != aggregatestate.ID(s.opts.Source.ID):
		return p, fmt.Errorf("%w: the rows are from another topic, or %q was created again: raise Version, or delete the table", ErrMissingHistory, s.opts.Source.Name)
	}
	if err := s.compare(&p, &p.RowType, s.opts.Folder.rowType(), "the row type has changed"); err != nil {
		return p, err
	}
	if err := s.verifySource(ctx, &p); err != nil {
		return p, err
	}
	if err = s.verifyRows(ctx, &p.Position); err == errTorn {
		// A writer, which has passed this check itself, may have added rows since the position was read.
		if now, err := s.load(ctx); err != nil || now.at != p.at {
			return p, err
		}
	}
	return p, err
}

// compare returns an error if one of the position's checksums is not that of this process, unless it may be replaced.
func (s *session) compare(p *stored, was *uint32, own uint32, change string) error {
	switch {
	case *was == 0 || *was == own:
		return nil
	case s.opts.AllowChangedFunctions:
		*was, p.replaced = own, true
		return nil
	}
	return errors.New(change + ": raise Version to rebuild the rows, or set AggregateConfig.AllowChangedFunctions to keep them")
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

// verifySource checks that each partition still has the last record that was folded, and that the functions still give the
// same rows for it.
func (s *session) verifySource(ctx context.Context, p *stored) error {
	ends, err := s.env.Topics.Ends(ctx, s.opts.Source)
	if err != nil {
		return err
	}
	if len(ends) < len(p.Partitions) {
		return errTorn
	}
	for parts := s.opts.Source.Partitions()[:len(p.Partitions)]; len(parts) > 0; parts = parts[min(verifiedAtOnce, len(parts)):] {
		records, err := fanout.Map(parts[:min(verifiedAtOnce, len(parts))], func(part *catalog.Partition) (*engine.Record, error) {
			return s.lastRead(ctx, part, p.Partitions[part.Number], ends[part.Number])
		})
		if err != nil {
			return err
		}
		for _, r := range records {
			if r == nil {
				continue
			}
			change := fmt.Sprintf("the functions have changed, and give other rows for topic %q partition %d offset %d", r.Topic, r.Partition, r.Offset)
			if err := s.compare(p, &p.Partitions[r.Partition].Folded, s.sample(r), change); err != nil {
				return err
			}
		}
	}
	return nil
}

// lastRead returns the last record that was folded from a partition, or nil if there is none or retention has deleted it.
func (s *session) lastRead(ctx context.Context, part *catalog.Partition, at aggregatestate.Progress, end base.Offset) (*engine.Record, error) {
	if at.Next > end {
		return nil, errTorn
	}
	if at.Read == 0 {
		return nil, nil
	}
	for r, err := range consume.Between(ctx, s.env.Env.Env, part, at.Read-1, at.Read) {
		switch {
		case errors.Is(err, engine.ErrOffsetOutOfRange):
			return nil, nil
		case err != nil:
			return nil, err
		case checksum(r) == at.Sum:
			return new(*r), nil
		}
	}
	return nil, errTorn
}
