package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// readAuthz is the decision whether a client may read a topic. A fetch session caches it while the
// authzState is unchanged.
type readAuthz struct {
	state  *authzState // nil if not yet decided
	denied bool
}

// authorize checks Read permission on the topics whose decision is missing or stale. A waiting
// Fetch calls it again before returning newly arrived records.
func (f *fetcher) authorize() {
	c := f.conn
	if c.server.opts.Access == nil {
		return
	}
	now := c.currentAuthz()
	if now == f.authz {
		return
	}
	f.authz = now
	var asked []int // index of the first part of each topic
	for i := range f.parts {
		one := &f.parts[i]
		if one.authz.state != now && one.name() != "" && (i == 0 || f.parts[i-1].key != one.key) {
			asked = append(asked, i)
		}
	}
	denied := c.authorizeEach(c.ctx, len(asked), func(j int) access.Action {
		return access.OnTopic(kmsg.ACLOperationRead, f.parts[asked[j]].name())
	})
	for j, i := range asked {
		f.parts[i].authz = readAuthz{now, denied.of(j) != nil}
	}
	for i := range f.parts {
		one := &f.parts[i]
		if one.name() == "" {
			continue // unknown topic ID
		}
		if i > 0 && f.parts[i-1].key == one.key {
			one.authz = f.parts[i-1].authz
		}
		if one.authz.denied {
			one.topic, one.replica, one.preferred = nil, nil, NoNode
			one.code, one.missing = TopicAuthorizationFailed, true
		}
	}
}

// name returns the topic's name, or "" for an unknown ID. The name of an unknown topic aliases the
// request frame.
func (one *fetched) name() string {
	if one.topic != nil {
		return one.topic.Name()
	}
	return one.key.name
}
