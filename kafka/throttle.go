package kafka

import (
	"context"
	"errors"
	"math"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// quotaUse is what the request that is handled uses of its client's quotas. Who is over one is
// answered at once, with how long he has to wait, and his connection is not read from for so long
// (KIP-219). Only the connection's reader has to do with it.
type quotaUse struct {
	quotas  *access.Quotas // nil: nothing bounds the client
	key     kmsg.Key
	version int16
	begun   time.Time // since when the request takes time that is not counted yet
	wait    time.Duration
}

const (
	// requestWaitMax is how long a client waits for the time that its requests took.
	requestWaitMax = time.Second
	// maxWait is no bound of its own.
	maxWait = time.Duration(math.MaxInt64)
)

// untimed are the APIs whose requests wait for other clients, or come before it is known who asks.
var untimed = []kmsg.Key{kmsg.JoinGroup, kmsg.SyncGroup, kmsg.SASLHandshake, kmsg.SASLAuthenticate}

// beginUse begins a request. Without quotas that is one look.
func (c *conn) beginUse(r *request) {
	c.use.quotas = nil
	book := c.server.backend.Book()
	if book == nil {
		return
	}
	if q := book.Quotas(); q != nil && !c.isNode() {
		c.use = quotaUse{quotas: q, key: r.api.Key, version: r.version, begun: time.Now()}
	}
}

// isNode reports whether the client is a node of the cluster, which is never held off. Where nobody
// logs in nodes are known by what they call themselves, as other clients are.
func (c *conn) isNode() bool {
	if c.server.opts.Access != nil {
		return c.who().Node
	}
	return c.server.backend.Membership() != nil && strings.HasPrefix(c.client.ID, access.NodeClient)
}

func (c *conn) quota(k access.QuotaKey) (access.Quota, bool) {
	return c.use.quotas.Of(k, c.who().User, c.client.ID)
}

// charge counts what the request uses.
func (c *conn) charge(k access.QuotaKey, amount float64, waitMax time.Duration) {
	if q, ok := c.quota(k); ok {
		wait := c.server.backend.Book().Usage().Add(c.server.now(), q, amount)
		c.use.wait = max(c.use.wait, min(wait, waitMax))
	}
}

// resumeUse leaves out what a request waited until now.
func (c *conn) resumeUse() {
	if c.use.quotas != nil {
		c.use.begun = time.Now()
	}
}

// endUse counts the time that the request took, and has its answer tell how long to wait.
func (c *conn) endUse(r *request) {
	if c.use.quotas == nil {
		return
	}
	if !slices.Contains(untimed, c.use.key) {
		now := time.Now()
		c.charge(access.RequestTime, 100*now.Sub(c.use.begun).Seconds(), requestWaitMax)
		c.use.begun = now
	}
	r.throttle = int32((c.use.wait + time.Millisecond - 1) / time.Millisecond)
}

// endProduce is endUse for a Produce, whose bytes count. Its time does not where nobody awaits an
// answer that tells of it.
func (c *conn) endProduce(r *request, acks int16, f *frame) {
	if c.use.quotas == nil {
		return
	}
	c.charge(access.ProducerBytes, float64(len(f.bytes)), maxWait)
	if acks != 0 {
		c.endUse(r)
	}
}

// fetchable returns how many bytes of records an answer may have, limit at most. Without any the
// client has had too much, and waits.
func (c *conn) fetchable(r *request, limit int) int {
	q, ok := c.quota(access.ConsumerBytes)
	if !ok {
		return limit
	}
	left, wait := c.server.backend.Book().Usage().Left(c.server.now(), q)
	if wait > 0 {
		c.use.wait = wait
		c.endUse(r)
		return 0
	}
	return int(min(float64(limit), max(left, 1)))
}

// endFetch is endUse for a Fetch, whose records count.
func (c *conn) endFetch(r *request, parts []fetched) {
	if c.use.quotas == nil {
		return
	}
	bytes := 0
	for i := range parts {
		bytes += parts[i].fetch.Bytes
	}
	c.charge(access.ConsumerBytes, float64(bytes), maxWait)
	c.endUse(r)
}

// mayConnect counts a new connection from an address, and reports whether its quota allows it. It is
// closed else, as one beyond Limits.Connections is.
func (s *Server) mayConnect(host string) bool {
	book := s.backend.Book()
	if book == nil || book.Quotas() == nil {
		return true
	}
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return true // a socket of this machine
	}
	q, ok := book.Quotas().OfAddress(addr)
	if !ok {
		return true
	}
	now := s.now()
	if _, wait := book.Usage().Left(now, q); wait > 0 {
		return false
	}
	book.Usage().Add(now, q, 1)
	return true
}

// strictMutations are the first versions whose clients understand that a change was refused for a
// quota (KIP-599). For others it is made, and they wait.
var strictMutations = map[kmsg.Key]int16{kmsg.CreateTopics: 6, kmsg.DeleteTopics: 5, kmsg.CreatePartitions: 3}

// errMutations has Kafka's text.
var errMutations = &Error{Code: ThrottlingQuotaExceeded, Text: "The throttling quota has been exceeded."}

// mutate counts partitions that are to be made or deleted, or returns an error.
func (c *conn) mutate(partitions int) error {
	q, ok := c.quota(access.Mutations)
	if !ok {
		return nil
	}
	if c.use.version < strictMutations[c.use.key] {
		c.charge(access.Mutations, float64(partitions), maxWait)
		return nil
	}
	usage, now := c.server.backend.Book().Usage(), c.server.now()
	if _, wait := usage.Left(now, q); wait > 0 {
		c.use.wait = max(c.use.wait, wait)
		return errMutations
	}
	usage.Add(now, q, float64(partitions)) // the next one waits if that is too much
	return nil
}

// makeTopic is Backend.CreateTopic for a client with quotas: only what would succeed counts.
func (c *conn) makeTopic(ctx context.Context, t NewTopic, validateOnly bool) (CreatedTopic, error) {
	if _, bounded := c.quota(access.Mutations); bounded && !validateOnly {
		would, err := c.server.backend.CreateTopic(ctx, t, true)
		if err == nil {
			err = c.mutate(would.Partitions)
		}
		if err != nil {
			return CreatedTopic{}, err
		}
	}
	return c.server.backend.CreateTopic(ctx, t, validateOnly)
}

// addPartitions is Backend.AddPartitions for a client with quotas.
func (c *conn) addPartitions(ctx context.Context, name string, total int32, assignment [][]int32, validateOnly bool) error {
	if _, bounded := c.quota(access.Mutations); bounded && !validateOnly {
		err := c.server.backend.AddPartitions(ctx, name, total, assignment, true)
		if t := c.server.backend.Topic(name); err == nil && t != nil {
			err = c.mutate(int(total) - t.NumPartitions())
		}
		if err != nil {
			return err
		}
	}
	return c.server.backend.AddPartitions(ctx, name, total, assignment, validateOnly)
}

// removeTopic is Backend.DeleteTopic for a client with quotas.
func (c *conn) removeTopic(ctx context.Context, t Topic) error {
	if err := c.mutate(t.NumPartitions()); err != nil {
		return err
	}
	return c.server.backend.DeleteTopic(ctx, t)
}

// rest holds the client off for as long as its request says. Meanwhile no more is read than fits
// the buffer, to notice when the connection ends.
func (c *conn) rest() error {
	wait := c.use.wait
	if c.use.wait = 0; wait <= 0 {
		return nil
	}
	begun := c.server.now()
	defer func() { c.server.meter.throttled.Add(int64(c.server.now().Sub(begun))) }()
	timer := c.server.backend.Clock().NewTimer(wait)
	defer timer.Stop()
	if err := c.net.SetReadDeadline(time.Time{}); err != nil {
		return err
	}
	came := make(chan error, 1)
	go func() { came <- c.in.wait() }()
	select {
	case <-timer.C():
		deadline := c.net.SetReadDeadline(time.Unix(1, 0)) // it wakes who waits
		if err := <-came; err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		return deadline
	case err := <-came:
		if err != nil {
			return err
		}
	}
	select {
	case <-timer.C():
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}
