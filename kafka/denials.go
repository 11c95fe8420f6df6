package kafka

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// notAuthorized maps each resource type to Kafka's authorization error code and message.
var notAuthorized = map[kmsg.ACLResourceType]Error{
	kmsg.ACLResourceTypeTopic:           {TopicAuthorizationFailed, "Topic authorization failed."},
	kmsg.ACLResourceTypeGroup:           {GroupAuthorizationFailed, "Group authorization failed."},
	kmsg.ACLResourceTypeCluster:         {ClusterAuthorizationFailed, "Cluster authorization failed."},
	kmsg.ACLResourceTypeTransactionalId: {TransactionalIDAuthorization, "Transactional Id authorization failed."},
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
	if report, others := s.denials.add(s.backend.Clock().Now(), clip(identity.User)+"@"+c.client.Host+" "+api+" "+text); report {
		s.opts.Logger.Info("kafka: authorization denied", "principal", access.Principal(clip(identity.User)), "host", c.client.Host,
			"needs", text, "api", api, "rule", clip(d.Reason), "others_since_last_line", others)
	}
	if s.opts.Access.Denied != nil {
		c.runCallback("Denied", func() { s.opts.Access.Denied(d) })
	}
	e := notAuthorized[a.Type]
	return &Error{e.Code, fmt.Sprintf("%s %s needs %s", e.Text, access.Principal(identity.User), text)}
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

// add reports whether to log a denial and, if so, how many were suppressed before it.
func (l *denialLog) add(now time.Time, denial string) (report bool, others int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.logged == nil || now.Sub(l.begun) >= denialLogInterval {
		l.begun, l.logged = now, make(map[string]struct{})
	}
	if _, again := l.logged[denial]; again || len(l.logged) >= denialsMax {
		l.suppressed++
		return false, 0
	}
	l.logged[denial] = struct{}{}
	others, l.suppressed = l.suppressed, 0
	return true, others
}
