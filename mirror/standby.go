package mirror

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

var errOtherTarget = fmt.Errorf("%w: the active mirror has another target, such as a clone of this one; give each its own name", ErrNameInUse)

// targetCheck is a standby's comparison of its own target with the checkpoint of one partition.
//
// Clones have the same topic ids, so only a copy shows that the active mirror writes to this target. Once a copy that is
// younger than the standby has arrived, the rest of the epoch needs no check.
type targetCheck struct {
	at     mirrorstate.Checkpoint
	proven bool
	err    error
}

// checkTargets brings r.checks up to date with the commits of the active mirror.
func (r *run) checkTargets(ctx context.Context, commits map[base.TopicPartition]commit) {
	var due []base.TopicPartition
	for tp, c := range commits {
		if c.err != nil {
			continue
		}
		at, last := mirrorstate.Decode(c.offset, c.metadata).Checkpoint, r.checks[tp]
		if last == nil || at.Target == "" {
			last = new(targetCheck)
		}
		sameEpoch := at.Epoch == last.at.Epoch
		sameCopy := at.Target == last.at.Target && at.To == last.at.To && at.End == last.at.End && at.Origin == last.at.Origin
		if sameEpoch && last.proven || sameCopy && (last.err == nil || last.err == errOtherTarget) {
			r.checks[tp] = &targetCheck{at: at, proven: sameEpoch && last.proven, err: last.err}
		} else {
			r.checks[tp], due = &targetCheck{at: at, proven: sameEpoch && !sameCopy}, append(due, tp)
		}
	}
	if len(due) == 0 {
		return
	}
	topics, listErr := r.target.list(ctx, r.cfg.targetTopics())
	errs := inParallel(due, func(tp base.TopicPartition) error {
		check, t := r.checks[tp], topics[r.cfg.Topics[tp.Topic]]
		switch {
		case listErr != nil:
			return listErr
		case t.err != nil && !t.isMissing():
			return t.err
		}
		switch found, err := r.target.findCopy(ctx, t, check.at, new(proof)); {
		case errors.Is(err, kerr.TopicAuthorizationFailed): // the end offset fits
		case err != nil:
			return err
		case found == absent:
			return errOtherTarget
		case found == removed:
			check.proven = false
		}
		return nil
	})
	for i, tp := range due {
		check := r.checks[tp]
		check.proven, check.err = check.proven && errs[i] == nil, errs[i]
	}
	var failure error
	for _, check := range r.checks {
		if check.err != nil && failure != errOtherTarget {
			failure = check.err
		}
	}
	if ctx.Err() == nil {
		r.tracker.log(targetFault, failure, sharedFaultMessages[targetFault])
	}
}
