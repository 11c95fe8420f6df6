package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// right is whether a client may read a topic. A fetch session remembers it for as long as what it
// rests on stays the same.
type right struct {
	grounds *grounds // nil: nobody has asked yet
	refused bool
}

// authorize asks for the right to read the topics where it is not known, or may have changed. A Fetch
// that waits asks again before it hands out what came meanwhile.
func (f *fetcher) authorize() {
	c := f.conn
	if c.server.opts.Access == nil {
		return
	}
	now := c.ground()
	if now == f.grounds {
		return
	}
	f.grounds = now
	var asked []int // the first part of each topic
	for i := range f.parts {
		one := &f.parts[i]
		if one.right.grounds != now && one.name() != "" && (i == 0 || f.parts[i-1].key != one.key) {
			asked = append(asked, i)
		}
	}
	denied := c.authorizeEach(c.ctx, len(asked), func(j int) access.Action {
		return access.OnTopic(kmsg.ACLOperationRead, f.parts[asked[j]].name())
	})
	for j, i := range asked {
		f.parts[i].right = right{now, denied.of(j) != nil}
	}
	for i := range f.parts {
		one := &f.parts[i]
		if one.name() == "" {
			continue // there is no topic of that id
		}
		if i > 0 && f.parts[i-1].key == one.key {
			one.right = f.parts[i-1].right
		}
		if one.right.refused {
			one.topic, one.replica, one.preferred = nil, nil, NoNode
			one.code, one.missing = TopicAuthorizationFailed, true
		}
	}
}

// name returns the name of the topic, in the request's memory if there is no such topic; "" for an
// id that is unknown.
func (one *fetched) name() string {
	if one.topic != nil {
		return one.topic.Name()
	}
	return one.key.name
}
