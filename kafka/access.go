package kafka

import (
	"context"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// who returns who the client is: access.Anonymous until it has logged in.
func (c *conn) who() access.Identity {
	if id := c.identity.Load(); id != nil {
		return *id
	}
	return access.Anonymous
}

// rules returns those that decide, unless the policy has a function for it.
func (s *Server) rules() *access.Rules {
	if p := s.opts.Access; p != nil && p.Rules != nil {
		return p.Rules
	}
	return s.backend.Book().Rules()
}

// mayAll reports whether somebody may do everything, whatever rules say: a node of the cluster, or a
// super user.
func (s *Server) mayAll(who access.Identity) bool {
	p := s.opts.Access
	return who.Node || slices.Contains(p.SuperUsers, who.User) || p.Admin != "" && who.User == p.Admin
}

// decide calls refused for each of n actions that the client may not do, with the rule that forbids
// it, if one does. Nobody else is told: it is for lists that are filtered, and a part of the rest.
// Without Options.Access everybody may do everything.
func (c *conn) decide(ctx context.Context, n int, action func(i int) access.Action, refused func(i int, by *access.Rule)) {
	p := c.server.opts.Access
	if p == nil {
		return
	}
	who := c.who()
	if c.server.mayAll(who) {
		return
	}
	if p.Allow != nil {
		c.askProgram(ctx, who, n, action, refused)
		return
	}
	rules := c.server.rules()
	for i := range n {
		if d := rules.Decide(who.User, c.client.Host, action(i)); !d.Allowed && !(d.Unnamed && p.AllowWithoutRule) {
			refused(i, d.Rule)
		}
	}
}

// askProgram is decide by Policy.Allow. An answer that is not one for each action refuses all.
func (c *conn) askProgram(ctx context.Context, who access.Identity, n int, action func(i int) access.Action, refused func(i int, by *access.Rule)) {
	if n == 0 {
		return
	}
	list := make([]access.Action, n)
	for i := range list {
		list[i] = action(i)
		list[i].Name = strings.Clone(list[i].Name) // the program may keep it, and it may be of the request's frame
	}
	var allowed []bool
	c.callProgram("Allow", func() { allowed = c.server.opts.Access.Allow(ctx, who, c.client.Host, list) })
	if len(allowed) != n {
		c.server.opts.Logger.Error("kafka: the program's Allow did not answer for each action: all are refused", "actions", n, "answers", len(allowed))
		allowed = make([]bool, n)
	}
	for i, ok := range allowed {
		if !ok {
			refused(i, nil)
		}
	}
}

// callProgram calls a function of the program's, and keeps its panic from ending the connection.
func (c *conn) callProgram(what string, fn func()) {
	defer func() {
		if r := recover(); r != nil {
			c.server.opts.Logger.Error("kafka: the program's "+what+" panicked", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	fn()
}

// may reports whether the client may do something.
func (c *conn) may(ctx context.Context, a access.Action) bool { return c.authorize(ctx, a) == nil }

// authorize returns an error with Kafka's code for a client that may not do something.
func (c *conn) authorize(ctx context.Context, a access.Action) (err error) {
	c.decide(ctx, 1, func(int) access.Action { return a }, func(_ int, by *access.Rule) { err = c.denied(a, by) })
	return err
}

// sees is may where a refusal is not worth a word: there is another right that would do, or the
// client did not ask for the thing by its name.
func (c *conn) sees(ctx context.Context, a access.Action) bool {
	ok := true
	c.decide(ctx, 1, func(int) access.Action { return a }, func(int, *access.Rule) { ok = false })
	return ok
}

// visible removes from a list what the client may not see, and tells nobody.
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

// denials are errors for those things that a request names and its client may not use, by their
// place in the request; nil if it may use all.
type denials []error

// of returns the error for the thing at i, nil if there is none.
func (d denials) of(i int) error {
	if d == nil {
		return nil
	}
	return d[i]
}

// authorizeEach asks at once for n actions.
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

// authorizeTopics asks for an operation on the topics that a request names. One without a name, as
// by an id that there is not, is no matter of rights: there is none.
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

// mayCreate returns an error for a client that may not make a topic.
func (c *conn) mayCreate(ctx context.Context, topic string) error {
	if c.sees(ctx, access.OnCluster(kmsg.ACLOperationCreate)) {
		return nil
	}
	return c.authorize(ctx, access.OnTopic(kmsg.ACLOperationCreate, topic))
}

// mayProduce returns an error for a client that may produce to no topic at all, and needs no
// producer id (KIP-679).
func (c *conn) mayProduce(ctx context.Context) error {
	p, idempotent := c.server.opts.Access, access.OnCluster(kmsg.ACLOperationIdempotentWrite)
	if p == nil || c.sees(ctx, idempotent) {
		return nil
	}
	const write = kmsg.ACLOperationWrite
	if p.Allow != nil { // it cannot be asked about topics that there may be
		topics := c.server.backend.Topics()
		if len(visible(ctx, c, topics, func(t *Topic) access.Action { return access.OnTopic(write, (*t).Name()) })) > 0 {
			return nil
		}
	} else if d := c.server.rules().DecideAny(c.who().User, c.client.Host, write, kmsg.ACLResourceTypeTopic); d.Allowed || d.Unnamed && p.AllowWithoutRule {
		return nil
	}
	return c.authorize(ctx, idempotent)
}

// authorizeNodes returns an error for a client that may not change the nodes of the cluster: by
// its rights, or where there are none, by its certificate.
func (c *conn) authorizeNodes(ctx context.Context, members Membership) error {
	if c.server.opts.Access == nil {
		return members.Authorize(c.tlsState())
	}
	return c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
}

// topicName returns the name of a topic by its id, "" if there is none.
func (c *conn) topicName(id [16]byte) string {
	if t := c.server.backend.TopicByID(id); t != nil {
		return t.Name()
	}
	return ""
}

// operations tells which of the given operations on a resource a client may do, as the bits of
// Kafka's AclOperation (KIP-430), if it wants to know.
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

// clusterRights is operations of the cluster, none for who may not describe it.
func (c *conn) clusterRights(ctx context.Context, wanted bool) int32 {
	if wanted && !c.sees(ctx, access.OnCluster(kmsg.ACLOperationDescribe)) {
		return 0
	}
	return c.operations(ctx, wanted, clusterOperations, kmsg.ACLResourceTypeCluster, access.ClusterName)
}

// grounds are what decisions about a client rest on: as long as these are the same, so are they.
type grounds struct {
	identity *access.Identity
	rules    *access.Rules
	until    time.Time // with Policy.Allow, which does not say when it would answer otherwise
}

// allowKept is for how long a client that fetches on and on is served by one answer of
// Policy.Allow.
const allowKept = 5 * time.Second

// ground returns what decisions rest on now, the same pointer as before if it is no other. Only
// the connection's reader may call it.
func (c *conn) ground() *grounds {
	now := grounds{identity: c.identity.Load()}
	if c.server.opts.Access.Allow == nil {
		now.rules = c.server.rules()
	} else if at := c.server.backend.Clock().Now(); c.grounds != nil && at.Before(c.grounds.until) {
		now.until = c.grounds.until
	} else {
		now.until = at.Add(allowKept)
	}
	if c.grounds == nil || *c.grounds != now {
		c.grounds = &now
	}
	return c.grounds
}
