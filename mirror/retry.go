package mirror

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
)

// blame handles the first record of a cursor that has failed in the round.
func (c *copier) blame(cur *cursor, f *failure) {
	isDiverged := errors.Is(f.err, kerr.PolicyViolation) && cur.route.target.hasStreams()
	isOfRecord := isRejection(f.err) || isDiverged
	if isOfRecord && c.round.sent > 1 {
		cur.suspectFrom, cur.suspectTo = f.from, f.to
		cur.rewind()
		return
	}
	// Retries send only this record. Later ones may go to other partitions, which would store them each time.
	cur.suspectFrom, cur.suspectTo = f.from, f.from+1
	err := c.target.partitionError(cur.route.target, f.partition, f.err)
	if isDiverged { // kgo drops the broker's message
		err = fmt.Errorf("%w: %w", errNotInStream, err)
	}
	if isOfRecord {
		err = &RecordError{cur.Topic, cur.Partition, base.Offset(f.from), err}
	} else if errors.Is(err, kerr.KafkaStorageError) && cur.route.target.isDiskFull() {
		err = fmt.Errorf("%w (%w)", err, leat.ErrDiskFull)
	}
	if cur.running {
		c.fail(cur, err)
	}
}

// clearFault ends a cursor's fault.
func (c *copier) clearFault(cur *cursor) {
	cur.delay, cur.rest = 0, (rest{})
	if cur.fault == nil {
		return
	}
	if key := cur.fault; c.setFault(cur, nil, nil) {
		c.tracker.log(key, nil, "")
	}
}

// setFault replaces a cursor's fault, and reports whether no cursor has the former one any longer.
func (c *copier) setFault(cur *cursor, key any, err error) (ended bool) {
	c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.fault = fault{err, c.tracker.tickLocked()} })
	if key != nil {
		c.failing[key]++
	}
	if cur.fault != nil {
		c.failing[cur.fault]--
		ended = c.failing[cur.fault] == 0
		if ended {
			delete(c.failing, cur.fault)
		}
	}
	cur.fault = key
	return ended
}

// fail stops a cursor until a later survey. It does not report a first failure that the survey is likely to end, such as
// a change of leader.
func (c *copier) fail(cur *cursor, err error) {
	if cur.delay == 0 && (errors.Is(err, errSourceChanged) || errors.Is(err, kerr.OffsetOutOfRange) || kerr.IsRetriable(err) && !needsOperator(err)) {
		c.pause(cur, 0)
		return
	}
	var key any = routeFault{cur.route, reasonOf(err)}
	if errors.As(err, new(*RecordError)) {
		key = cur.TopicPartition
	}
	c.pause(cur, c.restAfter(cur, err))
	c.reportFault([]*cursor{cur}, key, err, "topic", cur.Topic)
}

// routeFault is the key of a fault that is logged once for all partitions of a topic.
type routeFault struct {
	*route
	reason string
}

// failRoute stops the cursors of a topic.
func (c *copier) failRoute(r *route, err error) {
	c.failEach(r.cursors, routeFault{r, reasonOf(err)}, err, "topic", r.source.name)
}

// failAll stops all cursors, and drops the producer.
func (c *copier) failAll(err error) {
	c.failEach(c.cursors, c, err)
	c.disconnect()
	c.window.reset()
}

// failProducer is failAll for an error of the producer. If only one topic is denied, the others resume at once, because
// they would otherwise share each of its transactions.
func (c *copier) failProducer(err error) {
	denied, ok := errors.AsType[*checkpointError](err)
	if !ok || !errors.Is(denied, kerr.TopicAuthorizationFailed) {
		c.failAll(err)
		return
	}
	for name, r := range c.routes {
		if c.cfg.Topics[name] == denied.topic {
			c.failRoute(r, err)
		}
	}
	c.disconnect()
	c.surveyBy(time.Now())
}

// failEach stops cursors, and reports one fault for them. They rest at most until a periodic survey, which can find
// that the fault has ended.
func (c *copier) failEach(cursors []*cursor, key any, err error, args ...any) {
	rests, interval := isLasting(err), c.surveyInterval(true)
	for _, cur := range cursors {
		var rest time.Duration
		if rests {
			rest = min(c.restAfter(cur, err), interval)
		}
		c.pause(cur, rest)
	}
	c.reportFault(cursors, key, err, args...)
}

func (c *copier) reportFault(cursors []*cursor, key any, err error, args ...any) {
	if c.stopping.Err() != nil || len(cursors) == 0 { // the mirror is stopping, or the watcher reports the topic
		return
	}
	c.tracker.log(key, err, "mirror: copy failed; retrying", args...)
	for _, cur := range cursors {
		if former := cur.fault; c.setFault(cur, key, err) {
			c.tracker.faults.Forget(former)
		}
	}
}

// pause stops a cursor for its next backoff, or for a rest if that is longer.
func (c *copier) pause(cur *cursor, rest time.Duration) {
	cur.rewind()
	cur.running, cur.delay = false, base.NextDelay(cur.delay, retryMin, retryMax)
	now, backoff := time.Now(), cur.delay-time.Duration(c.jitter*float64(cur.delay))
	cur.retryAt, cur.rest.usual = now.Add(max(backoff, rest)), now.Add(backoff)
	c.surveyBy(cur.retryAt)
}

// disconnect drops the producer, and stops the cursors that use it.
func (c *copier) disconnect() {
	if c.producer != nil {
		c.producer.Close()
		c.producer = nil
	}
	for _, cur := range c.cursors {
		if cur.running {
			cur.running, cur.retryAt = false, time.Time{}
			cur.rewind()
		}
	}
}
