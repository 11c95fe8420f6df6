package jobadmin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

const (
	// busyTimeout limits the wait for a job that is part of a transaction. It exceeds the timeout of a transaction whose
	// node has died.
	busyTimeout = 15 * time.Second
	// behindTimeout limits the wait for the transactions in a dead letter topic, before a job counts as finished.
	behindTimeout = time.Second
	// dropTimeout limits the wait for the nodes that may be running a canceled job.
	dropTimeout = 2 * time.Second
)

// ErrJobState is declared below this package, because a redrive returns it too.
var ErrJobState = queue.ErrJobState

// ErrActionLimit is matched by the error of an action that would apply, but cannot be stored yet. Callers ignore
// ErrJobState, because a job can finish at any time.
var ErrActionLimit = errors.New("leat: too many changed jobs")

// tooManyCanceled explains ErrActionLimit. Leaders up to 08a06da also count the changed jobs that no worker has read.
var tooManyCanceled = fmt.Sprintf("its partition has %d changed jobs that no worker has reached", queue.CanceledMax)

// reasons explains ErrJobState.
var reasons = map[queue.State]string{
	queue.InFlight: "is in flight",
	queue.Blocked:  "is blocked by an earlier job with its key, or by an open transaction",
	queue.Dead:     "is dead",
	queue.Finished: "is finished, was canceled, or does not exist",
}

// action is a call of Act.
type action struct {
	*Admin
	*queueapi.Request
	authorize queueapi.Authorize
}

// Act serves the operations of queueapi that concern one job. It returns the state in which it found the job, or "".
func (a *Admin) Act(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (queue.State, error) {
	x := action{a, req, authorize}
	o, err := x.run(ctx)
	switch {
	case err != nil:
		return "", err
	case o.Full:
		return o.State, fmt.Errorf("%w: %s cannot be changed yet: %s", ErrActionLimit, req.Job, tooManyCanceled)
	case o.Again && o.State == queue.Dead:
		return o.State, fmt.Errorf("%w: %s is dead, and still waits to be moved to the dead letter topic", ErrJobState, req.Job)
	case !o.Applied:
		return o.State, fmt.Errorf("%w: %s %s", ErrJobState, req.Job, reasons[o.State])
	}
	a.Logger.Info("job changed", "action", req.Op, "group", req.Group, "topic", req.Job.Topic, "partition", req.Job.Partition,
		"offset", req.Job.Offset, "was", o.State)
	if o.State == queue.InFlight {
		a.drop(ctx, req.Group, req.Job.Topic, req.Job.Partition, req.Job.Offset)
	}
	return o.State, nil
}

// drop notifies the workers of jobs that were canceled in flight.
func (a *Admin) drop(ctx context.Context, group, topic string, partition int32, offsets ...base.Offset) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	errs := make([]error, len(offsets))
	queueadmin.InParallel(len(offsets), func(i int) {
		errs[i] = ctx.Err()
		if errs[i] == nil {
			errs[i] = a.Queues.Queues.DropJob(ctx, group, queueapi.JobID{Topic: topic, Partition: partition, Offset: offsets[i]})
		}
	})
	if err := cmp.Or(errs...); err != nil {
		a.Logger.Warn("notifying a node of a canceled job failed; its workers notice at their next lock renewal", "group", group, "err", err)
	}
}

func (x *action) run(ctx context.Context) (o queue.Outcome, err error) {
	id := x.Job
	if err := x.authorize([]string{id.Topic}, nil); err != nil {
		return o, err
	}
	if id.Offset < 0 {
		return o, &engine.ConfigError{Property: "Offset", Value: fmt.Sprint(id.Offset), Rule: "must not be negative"}
	}
	if err := x.Queues.Reattach(ctx, x.Group); err != nil {
		return o, err
	}
	partitions, err := x.Queues.Registered(ctx, x.Group)
	if err != nil {
		return o, err
	}
	i := slices.IndexFunc(partitions, func(p *catalog.Partition) bool { return p.Topic.Name == id.Topic })
	if i < 0 {
		return x.onLetter(ctx, nil) // the topic may have been detached
	}
	p, err := partitions[i].Topic.Partition(id.Partition)
	if err != nil {
		return o, err
	}
	a := queue.Action{Kind: queue.Reschedule, Offset: id.Offset, Dead: id.Dead}
	switch x.Op {
	case queueapi.CancelJob:
		a.Kind = queue.Cancel
	case queueapi.RescheduleJob:
		a.Due = x.At
	}
	o, err = x.apply(ctx, p, x.Group, a)
	if errors.Is(err, coordinator.ErrGroupNotFound) { // no worker has read the partition
		if err = x.Queues.Register(ctx, x.Group, id.Topic); err == nil {
			o, err = x.apply(ctx, p, x.Group, a)
		}
	}
	if err != nil || o.State != queue.Finished {
		return o, err
	}
	return x.onLetter(ctx, p)
}

// apply repeats an action until it has an outcome, or the job has been busy for busyTimeout.
func (x *action) apply(ctx context.Context, p *catalog.Partition, group string, a queue.Action) (o queue.Outcome, err error) {
	leader, err := x.Queues.Queues.Share(p.At, group)
	if err != nil {
		return o, p.MapError(err)
	}
	a.ID = mathrand.Int64N(math.MaxInt64) + 1
	for waited := time.Duration(0); ; a.From = o.Next {
		if err := ctx.Err(); err != nil {
			return o, err
		}
		o, err = leader.Act(ctx, a)
		if err != nil {
			return o, markUnknown(queueadmin.ShareError(p, x.Group, err))
		}
		switch {
		case !o.Again, waited >= busyTimeout && o.State != "":
			return o, nil
		case waited >= busyTimeout:
			return o, p.MapError(errStalled)
		case o.Next == nil:
			waited += pollInterval
			_ = base.Sleep(ctx, base.SystemClock{}, pollInterval) // the loop checks the context
		}
	}
}

// markUnknown adds ErrOutcomeUnknown to the error of an action, unless it is known to have changed nothing.
func markUnknown(err error) error {
	if queueadmin.IsGone(err) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, storetype.ErrDiskFull) || errors.Is(err, engine.ErrReadOnly) ||
		errors.Is(err, engine.ErrOutcomeUnknown) {
		return err
	}
	return fmt.Errorf("%w: %w", engine.ErrOutcomeUnknown, err)
}

// onLetter applies the action to the job's dead letter. home is the job's partition, or nil if the queue does not read it.
func (x *action) onLetter(ctx context.Context, home *catalog.Partition) (o queue.Outcome, err error) {
	p, offset, err := x.findLetter(ctx)
	switch {
	case err != nil:
		return o, err
	case p == nil && home == nil:
		return o, queueadmin.NotRead(x.Group, x.Job.Topic)
	case p == nil:
		return queue.Outcome{State: queue.Finished}, nil
	case x.Op == queueapi.RescheduleJob:
		return queue.Outcome{State: queue.Dead}, nil
	}
	var write []string
	if x.Op == queueapi.RunJob {
		write = []string{x.Job.Topic}
	}
	if err := x.authorize([]string{p.Topic.Name}, write); err != nil {
		return o, err
	}
	group := queueadmin.RedriveGroup(x.Group)
	if err := queueadmin.AlterShare(ctx, x.Queues.Queues, p, group, sharetype.Change{Kind: sharetype.Create}); err != nil {
		return o, p.MapError(err)
	}
	if x.Op == queueapi.CancelJob {
		o, err = x.apply(ctx, p, group, queue.Action{Kind: queue.Cancel, Offset: offset, Patient: true})
	} else {
		for again := true; again; again = errors.Is(err, update.ErrLockLost) { // a new leader has returned the letter
			o, err = x.redrive(ctx, p, offset, home)
		}
	}
	if o.Applied || o.Full {
		o.State = queue.Dead
	}
	return o, err
}

func (x *action) redrive(ctx context.Context, p *catalog.Partition, offset base.Offset, home *catalog.Partition) (o queue.Outcome, err error) {
	member := queue.Member{ID: rand.Text()}
	defer func() {
		if err != nil {
			err = errors.Join(err, x.DeadLetters.Leave(ctx, p, x.Group, member))
		}
	}()
	o, err = x.apply(ctx, p, queueadmin.RedriveGroup(x.Group), queue.Action{Kind: queue.Take, Offset: offset, Member: member})
	if err != nil || !o.Applied {
		return o, err
	}
	batch := deadletter.Batch{In: p, Group: x.Group, Member: member, Letters: []queue.Delivery{*o.Delivery}}
	if home != nil {
		batch.Homes = []*catalog.Partition{home}
	}
	sent, err := x.DeadLetters.RedriveSome(ctx, batch)
	if err == nil {
		err = sent.Left
	}
	return o, err
}

// findLetter searches the dead letters that have not been redriven. p is nil if the job has none, or if an open
// transaction hides it for longer than behindTimeout.
func (x *action) findLetter(ctx context.Context) (p *catalog.Partition, offset base.Offset, err error) {
	l := queue.Listing{Limit: 1, Headers: map[string]string{deadletter.TopicHeader: x.Job.Topic,
		deadletter.PartitionHeader: strconv.Itoa(int(x.Job.Partition)), deadletter.OffsetHeader: strconv.FormatInt(int64(x.Job.Offset), 10)}}
	for began := time.Now(); ; {
		behind := false
		for _, p := range x.letterPartitions(x.Group) {
			for more := true; more; more = l.From != nil {
				page, err := x.read(ctx, x.Group, &source{position{Letters: true}, p}, l)
				if err != nil {
					return nil, 0, err
				} else if len(page.Jobs) > 0 {
					return p, page.Jobs[0].Offset, nil
				}
				l.From, behind = page.Next, behind || page.Behind
			}
		}
		// The commit that has moved the job may reach its partition before the dead letter topic.
		if !behind || time.Since(began) >= behindTimeout {
			return nil, 0, nil
		}
		if err := base.Sleep(ctx, base.SystemClock{}, pollInterval); err != nil {
			return nil, 0, err
		}
	}
}
