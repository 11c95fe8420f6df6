package mirror

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// extensionTime is how long an extension lasts after it was last needed.
const extensionTime = 10 * time.Minute

// extension is a longer transaction or session timeout, for a transfer that cannot shrink enough for its link. A broker
// fixes the timeout when a producer starts or a member joins, and cannot see the progress of a transfer.
type extension struct {
	timeout time.Duration // 0 for none
	expires time.Time
}

// usualTimeout returns the transaction timeout of the target's options.
func (c *copier) usualTimeout() time.Duration {
	timeout, _ := c.target.admin.OptValue(kgo.TransactionTimeout).(time.Duration)
	return timeout
}

// connect creates the producer, with as much of the extension as the target allows.
func (c *copier) connect(ctx context.Context) (err error) {
	for e := &c.extension; ; e.timeout -= e.timeout / 4 {
		if e.timeout <= c.usualTimeout() {
			e.timeout = 0
		}
		c.producer, err = newProducer(ctx, c.target, c.cfg, e.timeout)
		if e.timeout == 0 || !errors.Is(err, kerr.InvalidTransactionTimeout) {
			return err
		}
	}
}

// timeTransaction adapts the extension to a transaction that has ended, and reports whether it has failed after its timeout.
func (c *copier) timeTransaction(done *progress, failed bool) (timedOut bool) {
	e, usual, took := &c.extension, c.usualTimeout(), time.Since(done.began)
	if took < usual {
		return false
	}
	timedOut = failed && took >= e.timeout
	if timedOut {
		// An outage takes long too, so the limit is what the smallest round may need.
		r := &c.round
		bytes := min(r.wireBytes(), windowMin+r.largest) + min(len(done.counts), windowMin/copyOverhead)*checkpointBytes
		e.timeout = max(e.timeout, min(2*took, usual+slowestTime(bytes)+c.producer.throttledAfter(done.began)))
	}
	e.expires = time.Now().Add(extensionTime + e.timeout)
	return timedOut
}

// expireExtension returns to the usual timeout, which blocks consumers for less time.
func (c *copier) expireExtension() {
	if e := &c.extension; e.timeout > 0 && time.Now().After(e.expires) {
		e.timeout = 0
		c.disconnect()
	}
}

// sessionTimeout returns the timeout for the next join.
func (m *member) sessionTimeout() time.Duration {
	if usual := m.source.pace.session(); m.extension.timeout < usual || time.Now().After(m.extension.expires) {
		return usual
	}
	return m.extension.timeout
}

// timeHeartbeat extends the next session if a heartbeat has waited behind a slow response.
func (m *member) timeHeartbeat(began time.Time) {
	now := time.Now()
	if _, isQueued := m.source.link.queuedUntil(now); isQueued && now.Sub(began) > heartbeatInterval {
		needed := m.source.pace.heartbeat() + 2*now.Sub(began)
		m.extension = extension{timeout: max(m.sessionTimeout(), needed), expires: now.Add(extensionTime)}
	}
}
