package access

import "github.com/twmb/franz-go/pkg/kmsg"

// Sight is which topics a client may know of, by rules of one moment. Two that are equal see the
// same. A nil one sees all.
type Sight struct {
	Rules            *Rules
	User, Host       string
	AllowWithoutRule bool
}

// Sees reports whether the client may describe a topic. It does not block.
func (s *Sight) Sees(topic string) bool {
	if s == nil {
		return true
	}
	d := s.Rules.Decide(s.User, s.Host, OnTopic(kmsg.ACLOperationDescribe, topic))
	return d.Allowed || d.Unnamed && s.AllowWithoutRule
}

// Equal reports whether two see the same.
func (s *Sight) Equal(other *Sight) bool {
	return s == other || s != nil && other != nil && *s == *other
}
