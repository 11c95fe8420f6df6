package kafka

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// currentIdentity returns the client's identity, or access.Anonymous before it has authenticated.
func (c *conn) currentIdentity() access.Identity {
	if id := c.identity.Load(); id != nil {
		return *id
	}
	return access.Anonymous
}

// onBehalf runs the part of a request in which the Log may produce records for the client, now or later. They count
// against the client's quota.
func (c *conn) onBehalf(ctx context.Context, work func(context.Context) error) error {
	if c.isNode() {
		return work(ctx)
	}
	identity := c.currentIdentity()
	a := access.Actor{User: identity.User, Host: c.client.Host, Client: c.client.ID}
	if p := c.server.opts.Access; p != nil && p.Allow == nil && p.Rules == nil && !c.server.isSuperuser(identity) {
		a.StoredRules, a.AllowWithoutRule = true, p.AllowWithoutRule
	}
	err := work(access.WithActor(ctx, a))
	if throttled, ok := errors.AsType[*access.ThrottledError](err); ok {
		c.use.wait = max(c.use.wait, throttled.Wait)
		return kafkatype.Errorf(kafkatype.ThrottlingQuotaExceeded, "%v", throttled)
	}
	return err
}

// rules returns the ACLs in effect. Policy.Allow, if set, is used instead of them.
func (s *Server) rules() *access.Rules {
	if p := s.opts.Access; p != nil && p.Rules != nil {
		return p.Rules
	}
	return s.backend.Book().Rules()
}

// isSuperuser reports whether an identity bypasses the ACLs: a cluster node or a superuser.
func (s *Server) isSuperuser(identity access.Identity) bool {
	p := s.opts.Access
	return identity.Node || slices.Contains(p.SuperUsers, identity.User) || p.Admin != "" && identity.User == p.Admin
}

// decide authorizes n actions and calls deny for each denied action, with the matching deny ACL,
// if any. It does not log or report denials, so it also serves to filter lists. Without
// Options.Access every action is allowed.
func (c *conn) decide(ctx context.Context, n int, action func(i int) access.Action, deny func(i int, by *access.Rule)) {
	p := c.server.opts.Access
	if p == nil {
		return
	}
	identity := c.currentIdentity()
	if c.server.isSuperuser(identity) {
		return
	}
	if p.Allow != nil {
		c.decideByCallback(ctx, identity, n, action, deny)
		return
	}
	rules := c.server.rules()
	for i := range n {
		if d := rules.Decide(identity.User, c.client.Host, action(i)); !d.Allowed && !(d.Unnamed && p.AllowWithoutRule) {
			deny(i, d.Rule)
		}
	}
}

// decideByCallback implements decide with Policy.Allow. It denies all actions unless the callback
// returns one result per action.
func (c *conn) decideByCallback(ctx context.Context, identity access.Identity, n int, action func(i int) access.Action, deny func(i int, by *access.Rule)) {
	if n == 0 {
		return
	}
	list := make([]access.Action, n)
	for i := range list {
		list[i] = action(i)
		list[i].Name = strings.Clone(list[i].Name) // the callback may retain the name, which may alias the request frame
	}
	// The callback may not know that one topic has records of all others, so it is asked about those too.
	revealsTopics := func(a access.Action) bool {
		each, _ := a.Reveals()
		return each.Type == kmsg.ACLResourceTypeTopic
	}
	if slices.ContainsFunc(list, revealsTopics) {
		for _, t := range c.server.backend.Topics() {
			if !t.IsInternal() {
				list = append(list, access.OnTopic(kmsg.ACLOperationRead, t.Name()))
			}
		}
	}
	var allowed []bool
	c.runCallback("Allow", func() { allowed = c.server.opts.Access.Allow(ctx, identity, c.client.Host, list) })
	if len(allowed) != len(list) {
		c.server.opts.Logger.Error("kafka: Allow callback returned the wrong number of results; denying all actions", "actions", len(list), "answers", len(allowed))
		allowed = make([]bool, n)
	}
	withheld := slices.Contains(allowed[n:], false)
	for i, ok := range allowed[:n] {
		if !ok || withheld && revealsTopics(action(i)) {
			deny(i, nil)
		}
	}
}

// runCallback calls an application callback and recovers from its panic, so that the connection
// survives.
func (c *conn) runCallback(what string, fn func()) {
	defer func() {
		if r := recover(); r != nil {
			c.server.opts.Logger.Error("kafka: "+what+" callback panicked", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	fn()
}

// isAllowed reports whether the client is authorized for an action. A denial is reported.
func (c *conn) isAllowed(ctx context.Context, a access.Action) bool {
	return c.authorize(ctx, a) == nil
}

// authorize returns an error with Kafka's error code if the client is not authorized for an action.
func (c *conn) authorize(ctx context.Context, a access.Action) (err error) {
	c.decide(ctx, 1, func(int) access.Action { return a }, func(_ int, by *access.Rule) { err = c.denied(a, by) })
	return err
}

// isAllowedQuietly is like isAllowed but does not report a denial. Use it when another permission
// would also suffice, or when the client did not name the resource.
func (c *conn) isAllowedQuietly(ctx context.Context, a access.Action) bool {
	ok := true
	c.decide(ctx, 1, func(int) access.Action { return a }, func(int, *access.Rule) { ok = false })
	return ok
}

// visible returns the elements of list that the client is authorized for. It does not report
// denials.
func visible[T any](ctx context.Context, c *conn, list []T, action func(one *T) access.Action) []T {
	hidden := make(map[int]struct{})
	c.decide(ctx, len(list), func(i int) access.Action { return action(&list[i]) }, func(i int, _ *access.Rule) { hidden[i] = struct{}{} })
	if len(hidden) == 0 {
		return list
	}
	kept := make([]T, 0, len(list)-len(hidden))
	for i := range list {
		if _, ok := hidden[i]; !ok {
			kept = append(kept, list[i])
		}
	}
	return kept
}

// denials holds the authorization error of each resource in a request, by index. It is nil if all
// are allowed.
type denials []error

// of returns the error for the resource at index i, or nil.
func (d denials) of(i int) error {
	if d == nil {
		return nil
	}
	return d[i]
}

// authorizeEach authorizes n actions in one call.
func (c *conn) authorizeEach(ctx context.Context, n int, action func(i int) access.Action) denials {
	var errs denials
	c.decide(ctx, n, action, func(i int, by *access.Rule) {
		if errs == nil {
			errs = make(denials, n)
		}
		errs[i] = c.denied(action(i), by)
	})
	return errs
}

// authorizeTopics authorizes an operation on the topics of a request. It skips topics without a
// name, such as an unknown topic ID, which do not exist.
func (c *conn) authorizeTopics(ctx context.Context, op kmsg.ACLOperation, n int, name func(i int) string) denials {
	if c.server.opts.Access == nil {
		return nil
	}
	named := make([]int, 0, n)
	for i := range n {
		if name(i) != "" {
			named = append(named, i)
		}
	}
	var errs denials
	c.decide(ctx, len(named), func(j int) access.Action { return access.OnTopic(op, name(named[j])) }, func(j int, by *access.Rule) {
		if errs == nil {
			errs = make(denials, n)
		}
		errs[named[j]] = c.denied(access.OnTopic(op, name(named[j])), by)
	})
	return errs
}

// authorizeCreate returns an error if the client is not authorized to create the topic.
func (c *conn) authorizeCreate(ctx context.Context, topic string) error {
	if c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationCreate)) {
		return nil
	}
	return c.authorize(ctx, access.OnTopic(kmsg.ACLOperationCreate, topic))
}

// authorizeProduce returns an error if the client cannot write to any topic and therefore needs no
// producer ID (KIP-679).
func (c *conn) authorizeProduce(ctx context.Context) error {
	p, idempotent := c.server.opts.Access, access.OnCluster(kmsg.ACLOperationIdempotentWrite)
	if p == nil || c.isAllowedQuietly(ctx, idempotent) {
		return nil
	}
	const write = kmsg.ACLOperationWrite
	if p.Allow != nil { // the callback can only be asked about existing topics
		topics := c.server.backend.Topics()
		if len(visible(ctx, c, topics, func(t *Topic) access.Action { return access.OnTopic(write, (*t).Name()) })) > 0 {
			return nil
		}
	} else if d := c.server.rules().DecideAny(c.currentIdentity().User, c.client.Host, write, kmsg.ACLResourceTypeTopic); d.Allowed || d.Unnamed && p.AllowWithoutRule {
		return nil
	}
	return c.authorize(ctx, idempotent)
}

// authorizeNodes returns an error if the client is not authorized to change the cluster's nodes, or the
// replicas and leaders on them. It checks the ACLs or, in a cluster without Options.Access, the client
// certificate.
func (c *conn) authorizeNodes(ctx context.Context) error {
	if members := c.server.backend.Membership(); members != nil && c.server.opts.Access == nil {
		return members.Authorize(c.tlsState())
	}
	return c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
}

// topicName returns the name of the topic with the given ID, or "" if it does not exist.
func (c *conn) topicName(id [16]byte) string {
	if t := c.server.backend.TopicByID(id); t != nil {
		return t.Name()
	}
	return ""
}

// operations returns the subset of all that the client is authorized for on a resource, as a bit
// set of Kafka's AclOperation (KIP-430). It returns noOperations unless wanted is set.
func (c *conn) operations(ctx context.Context, wanted bool, all int32, kind kmsg.ACLResourceType, name string) int32 {
	if !wanted {
		return noOperations
	}
	if c.server.opts.Access == nil {
		return all
	}
	var ops []access.Action
	for op := kmsg.ACLOperationRead; op <= kmsg.ACLOperationIdempotentWrite; op++ {
		if all&(1<<op) != 0 {
			ops = append(ops, access.Action{Operation: op, Type: kind, Name: name})
		}
	}
	c.decide(ctx, len(ops), func(i int) access.Action { return ops[i] }, func(i int, _ *access.Rule) { all &^= 1 << ops[i].Operation })
	return all
}

// authorizedClusterOperations calls operations for the cluster resource. A client without Describe
// on the cluster gets an empty set.
func (c *conn) authorizedClusterOperations(ctx context.Context, wanted bool) int32 {
	if wanted && !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationDescribe)) {
		return 0
	}
	return c.operations(ctx, wanted, clusterOperations, kmsg.ACLResourceTypeCluster, access.ClusterName)
}

// authzState holds the inputs of authorization decisions for a client. Cached decisions are valid
// while it is unchanged.
type authzState struct {
	identity *access.Identity
	rules    *access.Rules
	until    time.Time // expiry with Policy.Allow, which does not signal changes
}

// allowCacheTTL is how long a result of Policy.Allow is reused for a client that keeps fetching.
const allowCacheTTL = 5 * time.Second

// currentAuthz returns the current authzState. The pointer stays the same until the state changes.
// Only the connection's reader may call it.
func (c *conn) currentAuthz() *authzState {
	now := authzState{identity: c.identity.Load()}
	if c.server.opts.Access.Allow == nil {
		now.rules = c.server.rules()
	} else if at := c.server.backend.Clock().Now(); c.authz != nil && at.Before(c.authz.until) {
		now.until = c.authz.until
	} else {
		now.until = at.Add(allowCacheTTL)
	}
	if c.authz == nil || *c.authz != now {
		c.authz = &now
	}
	return c.authz
}

// notAuthorized maps each resource type to Kafka's authorization error code and message.
var notAuthorized = map[kmsg.ACLResourceType]kafkatype.Error{
	kmsg.ACLResourceTypeTopic:           {Code: kafkatype.TopicAuthorizationFailed, Text: "Topic authorization failed."},
	kmsg.ACLResourceTypeGroup:           {Code: kafkatype.GroupAuthorizationFailed, Text: "Group authorization failed."},
	kmsg.ACLResourceTypeCluster:         {Code: kafkatype.ClusterAuthorizationFailed, Text: "Cluster authorization failed."},
	kmsg.ACLResourceTypeTransactionalId: {Code: kafkatype.TransactionalIDAuthorization, Text: "Transactional Id authorization failed."},
}

// denied reports an authorization failure to the metrics, the logger and Policy.Denied, and returns
// the error for the client.
func (c *conn) denied(a access.Action, by *access.Rule) error {
	s, identity := c.server, c.currentIdentity()
	a.Name = strings.Clone(a.Name) // may alias the request frame
	s.meter.denied.Add(1)
	d := access.Denial{Who: identity, Host: c.client.Host, Action: a, Rule: by, Reason: "no ACL allows it"}
	switch {
	case by != nil:
		d.Reason = by.String()
	case s.opts.Access.Allow != nil:
		d.Reason = "denied by the Allow callback"
	}
	api := ""
	if c.serving != nil {
		api = c.serving.Key.Name()
	}
	text := clip(a.String())
	if report, others := s.denials.add(s.backend.Clock().Now(), clip(identity.User)+"@"+c.client.Host+" "+api+" "+text, denialsMax); report {
		s.opts.Logger.Info("kafka: authorization denied", "principal", access.Principal(clip(identity.User)), "host", c.client.Host,
			"needs", text, "api", api, "rule", clip(d.Reason), "others_since_last_line", others)
	}
	if s.opts.Access.Denied != nil {
		c.runCallback("Denied", func() { s.opts.Access.Denied(d) })
	}
	e := notAuthorized[a.Type]
	return &kafkatype.Error{Code: e.Code, Text: fmt.Sprintf("%s %s needs %s", e.Text, access.Principal(identity.User), text)}
}

// clip truncates client-supplied text for logging.
func clip(s string) string {
	const most = 300
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

const (
	// denialLogInterval is the window in which a repeated denial is logged only once.
	denialLogInterval = time.Minute
	// denialsMax is the number of distinct denials logged per window.
	denialsMax = 100
)

// denialLog rate-limits the logging of denials, which clients retry constantly.
type denialLog struct {
	mu         sync.Mutex
	begun      time.Time
	logged     map[string]struct{} // since begun
	suppressed int                 // since the last log message
}

// add reports whether to log a denial and, if so, how many were suppressed before it. most is the number of
// distinct denials to log per window.
func (l *denialLog) add(now time.Time, denial string, most int) (report bool, others int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.logged == nil || now.Sub(l.begun) >= denialLogInterval {
		l.begun, l.logged = now, make(map[string]struct{})
	}
	if _, again := l.logged[denial]; again || len(l.logged) >= most {
		l.suppressed++
		return false, 0
	}
	l.logged[denial] = struct{}{}
	others, l.suppressed = l.suppressed, 0
	return true, others
}
