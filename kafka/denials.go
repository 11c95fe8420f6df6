package kafka

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// notAuthorized has Kafka's code and words for each type of resources.
var notAuthorized = map[kmsg.ACLResourceType]Error{
	kmsg.ACLResourceTypeTopic:           {TopicAuthorizationFailed, "Topic authorization failed."},
	kmsg.ACLResourceTypeGroup:           {GroupAuthorizationFailed, "Group authorization failed."},
	kmsg.ACLResourceTypeCluster:         {ClusterAuthorizationFailed, "Cluster authorization failed."},
	kmsg.ACLResourceTypeTransactionalId: {TransactionalIDAuthorization, "Transactional Id authorization failed."},
}

// denied tells those who want to know that a client may not do something, and returns what the
// client is told.
func (c *conn) denied(a access.Action, by *access.Rule) error {
	s, who := c.server, c.who()
	a.Name = strings.Clone(a.Name) // it may be of the request's frame
	s.meter.denied.Add(1)
	d := access.Denial{Who: who, Host: c.client.Host, Action: a, Rule: by, Reason: "no rule allows it"}
	switch {
	case by != nil:
		d.Reason = by.String()
	case s.opts.Access.Allow != nil:
		d.Reason = "the program refuses it"
	}
	api := ""
	if c.serving != nil {
		api = c.serving.Key.Name()
	}
	text := clip(a.String())
	if tell, others := s.denials.add(s.backend.Clock().Now(), clip(who.User)+"@"+c.client.Host+" "+api+" "+text); tell {
		s.opts.Logger.Info("kafka: a client lacks a right", "principal", access.Principal(clip(who.User)), "host", c.client.Host,
			"needs", text, "api", api, "rule", clip(d.Reason), "others_since_last_line", others)
	}
	if s.opts.Access.Denied != nil {
		c.callProgram("Denied", func() { s.opts.Access.Denied(d) })
	}
	e := notAuthorized[a.Type]
	return &Error{e.Code, fmt.Sprintf("%s %s needs %s", e.Text, access.Principal(who.User), text)}
}

// clip shortens what a client sent for a line that people read.
func clip(s string) string {
	const most = 300
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "..."
}

const (
	// denialPause is for how long a denial is not logged again.
	denialPause = time.Minute
	// denialsMax is how many different ones are logged in that time.
	denialsMax = 100
)

// denialLog bounds what is logged of denials: clients try again and again.
type denialLog struct {
	mu     sync.Mutex
	begun  time.Time
	said   map[string]struct{} // since begun
	unsaid int                 // since the last line
}

// add reports whether to log a denial, with how many others that nothing was said of.
func (l *denialLog) add(now time.Time, denial string) (tell bool, others int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.said == nil || now.Sub(l.begun) >= denialPause {
		l.begun, l.said = now, make(map[string]struct{})
	}
	if _, again := l.said[denial]; again || len(l.said) >= denialsMax {
		l.unsaid++
		return false, 0
	}
	l.said[denial] = struct{}{}
	others, l.unsaid = l.unsaid, 0
	return true, others
}
