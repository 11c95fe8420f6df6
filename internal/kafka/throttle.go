package kafka

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// quotaUse is the quota usage of the current request. A client over its quota gets an immediate
// response with a throttle time, and its connection is not read for that long (KIP-219). Only the
// connection's reader uses it.
type quotaUse struct {
	quotas  *access.Quotas // nil if no quotas apply to the client
	key     kmsg.Key
	version int16
	begun   time.Time // start of the request time that is not yet charged
	wait    time.Duration
}

const (
	// requestWaitMax caps the throttle time for the request time quota.
	requestWaitMax = time.Second
	// maxWait means no cap.
	maxWait = time.Duration(math.MaxInt64)
)

// untimed are the APIs exempt from the request time quota: they wait for other clients or precede
// authentication.
var untimed = []kmsg.Key{kmsg.JoinGroup, kmsg.SyncGroup, kmsg.SASLHandshake, kmsg.SASLAuthenticate}

// beginUse starts quota accounting for a request. Without quotas it costs one lookup.
func (c *conn) beginUse(r *request) {
	c.use.quotas = c.quotas()
	if c.use.quotas != nil {
		c.use = quotaUse{quotas: c.use.quotas, key: r.api.Key, version: r.version, begun: time.Now()}
	}
}

// quotas returns the stored quotas, or nil if none can apply to the client.
func (c *conn) quotas() *access.Quotas {
	if cache := c.server.backend.Book(); cache != nil {
		if q := cache.Quotas(); q != nil && !c.isNode() {
			return q
		}
	}
	return nil
}

// isNode reports whether the client is a cluster node, which is never throttled. Without
// authentication, nodes are identified by their client ID, like other clients.
func (c *conn) isNode() bool {
	if c.server.opts.Access != nil {
		return c.currentIdentity().Node
	}
	return c.server.backend.Membership() != nil && strings.HasPrefix(c.client.ID, access.NodeClient)
}

func (c *conn) quota(k access.QuotaKey) (access.Quota, bool) {
	return c.use.quotas.Of(k, c.currentIdentity().User, c.client.ID)
}

// charge charges amount to a quota and updates the throttle time.
func (c *conn) charge(k access.QuotaKey, amount float64, waitMax time.Duration) {
	if q, ok := c.quota(k); ok {
		wait := c.server.backend.Book().Usage().Add(c.server.now(), q, amount)
		c.use.wait = max(c.use.wait, min(wait, waitMax))
	}
}

// resumeUse excludes the time that the request has waited from the request time quota.
func (c *conn) resumeUse() {
	if c.use.quotas != nil {
		c.use.begun = time.Now()
	}
}

// endUse charges the request's time and sets the response's throttle time.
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

// endProduce is like endUse, but also charges the Produce request's bytes. With acks=0 the time is
// not charged, because there is no response to report throttling.
func (c *conn) endProduce(r *request, acks int16, f *frame) {
	if c.use.quotas == nil {
		return
	}
	c.charge(access.ProducerBytes, float64(len(f.bytes)), maxWait)
	if acks != 0 {
		c.endUse(r)
	}
}

// fetchable returns how many record bytes the fetch quota allows, up to limit. It returns 0 and
// throttles the client if the quota is exhausted.
func (c *conn) fetchable(limit int) int {
	q, ok := c.quota(access.ConsumerBytes)
	if !ok {
		return limit
	}
	left, wait := c.server.backend.Book().Usage().Left(c.server.now(), q)
	if wait > 0 {
		c.use.wait = wait
		return 0
	}
	return int(min(float64(limit), max(left, 1)))
}

// endFetch is like endUse, but also charges the fetched record bytes.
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

// mayConnect charges a new connection to its address's quota and reports whether the quota allows
// it. If not, the caller closes the connection, as for Limits.Connections.
func (s *Server) mayConnect(host string) bool {
	cache := s.backend.Book()
	if cache == nil || cache.Quotas() == nil {
		return true
	}
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return true // a local socket
	}
	q, ok := cache.Quotas().OfAddress(addr)
	if !ok {
		return true
	}
	now := s.now()
	if _, wait := cache.Usage().Left(now, q); wait > 0 {
		return false
	}
	cache.Usage().Add(now, q, 1)
	return true
}

// strictMutations maps each API to the first version whose clients understand a rejection by the
// mutation quota (KIP-599). For older versions the mutation is applied and the client is throttled.
var strictMutations = map[kmsg.Key]int16{kmsg.CreateTopics: 6, kmsg.DeleteTopics: 5, kmsg.CreatePartitions: 3}

// errMutations uses Kafka's message.
var errMutations = &kafkatype.Error{Code: kafkatype.ThrottlingQuotaExceeded, Text: "The throttling quota has been exceeded."}

// mutate charges created or deleted partitions to the mutation quota, or returns errMutations.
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
	usage.Add(now, q, float64(partitions)) // any excess throttles the next request
	return nil
}

// chargeTopic charges a new topic to the mutation quota. Only a request that passes validation is charged.
func (c *conn) chargeTopic(ctx context.Context, t NewTopic) error {
	if _, bounded := c.quota(access.Mutations); !bounded {
		return nil
	}
	would, err := c.server.backend.CreateTopic(ctx, t, true)
	if err != nil {
		return err
	}
	return c.mutate(would.Partitions)
}

// chargePartitions is chargeTopic for added partitions.
func (c *conn) chargePartitions(ctx context.Context, name string, total int32, assignment [][]int32) error {
	if _, bounded := c.quota(access.Mutations); !bounded {
		return nil
	}
	err := c.server.backend.AddPartitions(ctx, name, total, assignment, true)
	if t := c.server.backend.Topic(name); err == nil && t != nil {
		err = c.mutate(int(total) - t.NumPartitions())
	}
	return err
}

// waitThrottle pauses the connection for the last request's throttle time. Meanwhile it reads at
// most one buffer, to detect a disconnect.
func (c *conn) waitThrottle() error {
	wait := c.use.wait
	c.use.wait = 0
	if wait <= 0 {
		return nil
	}
	begun := c.server.now()
	defer func() { c.server.meter.throttled.Add(int64(c.server.now().Sub(begun))) }()
	timer := c.server.backend.Clock().NewTimer(wait)
	defer timer.Stop()
	input, endWatch := c.watchInput()
	select {
	case <-timer.C():
		return endWatch()
	case <-input:
		if err := endWatch(); err != nil {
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
