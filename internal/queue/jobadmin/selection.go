package jobadmin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

const (
	// A request of Change starts no further step after pageStepsMax steps, or after pageTime.
	pageStepsMax = 16
	pageTime     = time.Second
	// stepGrace is how long a step may outlast its context, so that its jobs can be counted.
	stepGrace = time.Second
	// passesMax limits the passes over a partition whose workers keep moving selected jobs.
	passesMax = 32
)

// runStates are the states to which queueapi.RunJobs applies. In this order, a job that fails again is not run twice.
var runStates = []queue.State{queue.Retrying, queue.Scheduled, queue.Dead}

// selection is a request of Change.
type selection struct {
	*Admin
	*queueapi.Request
	partitions []*catalog.Partition // of the queue
	// keys is nil unless a key shape converts the selected key. It then has the bytes for each topic that can have the
	// key, and topics has those topics in order.
	keys   map[string][]byte
	topics []string
	// beforeVersion is queue.Selection.BeforeVersion.
	beforeVersion int64
	totals        queueapi.Totals
	// later is the Next after the last source, or "".
	later string
	// left is the error of a dead letter that stays. It ends neither the partition nor the request.
	left error
}

// Change serves one page of queueapi.CancelJobs or RunJobs; see queueapi.ChangeAll. If a partition fails, it returns the
// totals so far, and a Next that skips the partition.
func (a *Admin) Change(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (resp queueapi.Response, err error) {
	x := &selection{Admin: a, Request: req}
	sources, err := x.sources(ctx, authorize)
	if err != nil {
		return resp, err
	}
	for n, began := 0, time.Now(); len(sources) > 0 && err == nil && n < pageStepsMax && time.Since(began) < pageTime; n++ {
		var done bool
		done, err = x.step(ctx, &sources[0])
		if errors.Is(err, engine.ErrTopicDeleted) {
			done, err = true, nil
		}
		switch {
		case errors.As(err, new(*access.ThrottledError)):
		case err != nil && (ctx.Err() != nil || errors.Is(err, engine.ErrClosed)):
			sources, x.later = nil, ""
		case err != nil || done:
			sources = sources[1:]
		}
	}
	x.logChanges()
	resp.Totals, resp.Next = x.totals, x.later
	if len(sources) > 0 {
		resp.Next = sources[0].String()
	}
	switch {
	case x.left == nil:
	case err == nil, errors.As(err, new(*access.ThrottledError)): // clients only wait for a quota, and the next page reports it
		err = x.left
	default:
		err = errors.Join(err, x.left)
	}
	return resp, err
}

// CancelEvents cancels a queue's jobs for the events of a stream that precede a version. p is the stream's partition.
func (a *Admin) CancelEvents(ctx context.Context, group string, p *catalog.Partition, stream []byte, beforeVersion int64) (err error) {
	req := &queueapi.Request{Op: queueapi.CancelJobs, Group: group, Key: stream}
	x := &selection{Admin: a, Request: req, beforeVersion: beforeVersion}
	s := &source{position{Topic: p.Topic.Name, Partition: p.Number}, p}
	for done := false; !done && err == nil; {
		done, err = x.step(ctx, s)
	}
	x.logChanges()
	return err
}

func (x *selection) logChanges() {
	if len(x.totals.Changed) > 0 {
		x.Logger.Info("jobs changed", "action", x.Op, "group", x.Group, "count", x.totals.Sum(), "were", formatStates(x.totals.Changed))
	}
}

// sources validates and authorizes the request, and returns what is left to visit. position.State is an index of states.
func (x *selection) sources(ctx context.Context, authorize queueapi.Authorize) (all []source, err error) {
	start, err := parse(x.Request)
	switch {
	case err != nil:
		return nil, err
	case x.All == (x.State != "" || x.Key != nil):
		return nil, &engine.ConfigError{Property: "All", Value: fmt.Sprint(x.All), Rule: "must be set if, and only if, there is neither a state nor a key"}
	case x.runs() && x.State != "" && !slices.Contains(runStates, x.State):
		return nil, &engine.ConfigError{Property: "State", Value: string(x.State), Rule: fmt.Sprintf("must be empty or one of %v to run jobs", runStates)}
	}
	if err := x.Queues.Reattach(ctx, x.Group); err != nil {
		return nil, err
	}
	x.partitions, err = x.Queues.Registered(ctx, x.Group)
	if err != nil {
		return nil, err
	}
	if len(x.partitions) == 0 && x.State != queue.Dead { // success would claim that no selected job can run
		return nil, fmt.Errorf("%w: queue %q has no topics until a worker names them, so only its dead letters can be selected",
			coordinator.ErrGroupNotFound, x.Group)
	}
	read, write := topicsOf(x.partitions), []string(nil)
	if err := authorize(read, nil); err != nil { // before an error reveals a key shape
		return nil, err
	}
	selected, err := x.convertKey()
	if err != nil {
		return nil, err
	}
	for i := range x.states() {
		all = appendSources(all, position{State: i}, selected)
	}
	if name := queueadmin.ReadConfig(x.Queues.Configs, x.Group).DeadLetterTopic; name != "" && (x.State == "" || x.State == queue.Dead) {
		if x.runs() {
			write = read
		}
		read = append(read, name)
		letters := position{State: len(x.states()), Letters: true}
		if start.compare(&letters) < 0 { // in another request, because the first dead letter may create the topic meanwhile
			x.later = letters.String()
		} else {
			for range max(1, len(x.topics)) { // a pass for each topic's key
				all = appendSources(all, letters, x.letterPartitions(x.Group))
				letters.State++
			}
		}
	}
	return resume(all, start), authorize(read, write)
}

// selectedShape returns the shape of the keys by which the jobs of a topic are selected.
func selectedShape(t *catalog.Topic) keyshape.Shape {
	if t.HasStreams() {
		_, ofStreams := streamkey.FormatOf(t.Given().BareKeyShape())
		return ofStreams
	}
	return *cmp.Or(t.KeyShape(), new(keyshape.Shape))
}

// convertKey sets x.keys and x.topics, and returns the partitions that can have the selected key.
func (x *selection) convertKey() (selected []*catalog.Partition, invalid error) {
	hasShape := func(p *catalog.Partition) bool { return p.Topic.KeyShape() != nil }
	if !x.Typed || x.Key == nil || !slices.ContainsFunc(x.partitions, hasShape) {
		return x.partitions, nil
	}
	x.keys = make(map[string][]byte)
	for _, p := range x.partitions {
		key, err := selectedShape(p.Topic).Key(string(x.Key))
		if err != nil {
			invalid = &engine.ConfigError{Property: "Key", Value: string(x.Key), Rule: err.Error()}
			continue
		}
		x.keys[p.Topic.Name], selected = key, append(selected, p)
	}
	x.topics = topicsOf(selected)
	if len(selected) == 0 {
		return nil, invalid
	}
	return selected, nil
}

// runs reports whether the request runs its jobs, instead of canceling them.
func (x *selection) runs() bool { return x.Op != queueapi.CancelJobs }

// states returns the states that are visited one after another. "" stands for all.
func (x *selection) states() []queue.State {
	if x.runs() && x.State == "" {
		return runStates
	}
	return []queue.State{x.State}
}

// step applies the next step in a source, and advances its position.
func (x *selection) step(parent context.Context, s *source) (done bool, err error) {
	if err := parent.Err(); err != nil {
		return false, err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	defer cancel()
	defer context.AfterFunc(parent, func() {
		_ = base.Sleep(ctx, base.SystemClock{}, stepGrace) // or the step has ended
		cancel()
	})()
	var out queue.Selected
	if s.Letters {
		out, err = x.stepInLetters(ctx, s)
	} else {
		out, err = x.stepInQueue(ctx, s)
	}
	x.totals.Add(queueapi.Totals{Changed: out.Changed, Examined: out.Examined, Uncertain: errors.Is(err, engine.ErrOutcomeUnknown)})
	if !out.Stalled || len(out.Changed) > 0 || !slices.Equal(out.Next.From, s.At.From) {
		s.Waited = 0
	}
	if out.Next.End > 0 {
		s.At = out.Next
	}
	incomplete := func(reason string) error {
		return fmt.Errorf("leat: topic %q partition %d may still have selected jobs: %s", s.Topic, s.Partition, reason)
	}
	switch {
	case err != nil:
		if parent.Err() != nil && !errors.Is(err, parent.Err()) {
			err = errors.Join(parent.Err(), err)
		}
		return false, err
	case out.Full:
		return false, errors.Join(ErrActionLimit, incomplete(tooManyCanceled))
	case out.Next.Passes > passesMax:
		return false, incomplete("workers keep moving them; pause the queue")
	case out.Stalled && s.Waited >= busyTimeout:
		return false, incomplete("they wait for a transaction, a download, a redrive, or their move to the dead letter topic")
	case out.Stalled:
		s.Waited += pollInterval
		return false, base.Sleep(parent, base.SystemClock{}, pollInterval)
	}
	return out.Next.From == nil, nil
}

// send has the leader of a source apply a step.
func (x *selection) send(ctx context.Context, s *source, group string, sel queue.Selection) (out queue.Selected, err error) {
	leader, err := x.Queues.Queues.Share(s.partition.At, group)
	if err != nil {
		return out, s.partition.MapError(err)
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	sel.ID, sel.Key, sel.At = mathrand.Int64N(math.MaxInt64)+1, x.Key, s.At
	sel.BeforeVersion = x.beforeVersion
	if x.keys != nil {
		topic := s.Topic
		if s.Letters {
			topic = x.topics[s.State-len(x.states())]
			sel.Headers[deadletter.TopicHeader] = topic
		}
		sel.Key = x.keys[topic]
	}
	out, err = leader.Select(ctx, sel)
	if err != nil {
		err = markUnknown(queueadmin.ShareError(s.partition, x.Group, err))
	}
	return out, err
}

func (x *selection) stepInQueue(ctx context.Context, s *source) (out queue.Selected, err error) {
	sel := queue.Selection{Action: queue.Action{Kind: queue.Cancel}, State: x.states()[s.State]}
	if x.runs() {
		sel.Kind = queue.Reschedule
	}
	// No worker has read the partition. After the first step, the error means that the queue was deleted.
	out, err = x.send(ctx, s, x.Group, sel)
	if errors.Is(err, coordinator.ErrGroupNotFound) && s.At.End == 0 {
		if err = x.Queues.Register(ctx, x.Group, s.Topic); err == nil {
			out, err = x.send(ctx, s, x.Group, sel)
		}
	}
	x.drop(ctx, x.Group, s.Topic, s.Partition, out.Running...)
	return out, err
}

func (x *selection) stepInLetters(ctx context.Context, s *source) (out queue.Selected, err error) {
	p, group := s.partition, queueadmin.RedriveGroup(x.Group)
	if s.At.End == 0 {
		if err := queueadmin.AlterShare(ctx, x.Queues.Queues, p, group, sharetype.Change{Kind: sharetype.Create}); err != nil {
			return out, p.MapError(err)
		}
	}
	sel := queue.Selection{Action: queue.Action{Kind: queue.Cancel, Patient: true}, Headers: map[string]string{deadletter.GroupHeader: x.Group}}
	if !x.runs() {
		out, err = x.send(ctx, s, group, sel)
		out.Changed = asDead(queueapi.Totals{Changed: out.Changed}.Sum())
		return out, err
	}
	if err := x.DeadLetters.Throttled(ctx); err != nil {
		return out, err
	}
	sel.Kind, sel.Member = queue.Take, queue.Member{ID: rand.Text()}
	var sent deadletter.Sent
	out, err = x.send(ctx, s, group, sel)
	if err == nil {
		sent, err = x.DeadLetters.RedriveSome(ctx, deadletter.Batch{In: p, Group: x.Group, Member: sel.Member, Letters: out.Deliveries, Homes: x.partitions})
	}
	out.Changed = asDead(int64(sent.Jobs))
	if sent.Left != nil {
		x.left = sent.Left
	}
	if err != nil || out.Repeated || sent.Left != nil {
		_ = x.DeadLetters.Leave(ctx, p, x.Group, sel.Member) // or the locks expire
	}
	if err != nil || out.Repeated { // the letters have returned to a list that was visited
		out.Next = out.Next.Rewind()
	}
	if errors.Is(err, update.ErrLockLost) { // a new leader has returned them
		err = nil
	}
	return out, err
}

func asDead(n int64) map[queue.State]int64 {
	if n == 0 {
		return nil
	}
	return map[queue.State]int64{queue.Dead: n}
}

// formatStates formats counts by state for the log, as in "dead: 2, ready: 1".
func formatStates(counts map[queue.State]int64) string {
	var parts []string
	for _, state := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%s: %d", state, counts[state]))
	}
	return strings.Join(parts, ", ")
}
