package access

import "github.com/twmb/franz-go/pkg/kmsg"

// Sight is a topic filter: it selects the topics that a client may describe under a snapshot of the
// ACLs. Equal values select the same topics. A nil *Sight selects all topics.
type Sight struct {
	Rules            *Rules
	User, Host       string
	AllowWithoutRule bool
	// Unknown replaces the other fields if the client's permissions cannot be looked up. It selects all
	// but the internal topics, which few clients may read.
	Unknown bool
}

// Sees reports whether the client may describe a topic. It does not block.
func (s *Sight) Sees(topic string) bool {
	if s == nil {
		return true
	}
	if s.Unknown {
		return !IsInternalTopic(topic)
	}
	d := s.Rules.Decide(s.User, s.Host, OnTopic(kmsg.ACLOperationDescribe, topic))
	return d.Allowed || d.Unnamed && s.AllowWithoutRule
}

// Equal reports whether two filters are equal.
func (s *Sight) Equal(other *Sight) bool {
	return s == other || s != nil && other != nil && *s == *other
}
