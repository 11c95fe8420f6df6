package protocol

import (
	"time"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// layout codes a type of which only some fields are sent, and reports whether p points to one. The engine trusts the
// other fields of its requests, so a client has no way to set them.
func (c *coder) layout(p any) bool {
	switch v := p.(type) {
	case *error:
		c.error(v)
	case *time.Time:
		if seconds, nanos := v.Unix(), int64(v.Nanosecond()); c.flag(!v.IsZero()) {
			c.fields(&seconds, &nanos)
			if c.decoding {
				*v = time.Unix(seconds, nanos)
			}
		}
	case *coordinator.HeartbeatRequest:
		c.fields(&v.Group, &v.Member, &v.Epoch, &v.InstanceID, &v.ClientID, &v.RebalanceTimeout, &v.SessionTimeout, &v.Topics, &v.Assignor, &v.Owned)
	case *coordinator.CommitRequest:
		c.fields(&v.Group, &v.Member, &v.Epoch, &v.InstanceID, &v.Offsets)
	case *coordinator.DeleteRequest:
		c.fields(&v.Group, &v.Partitions)
	case *coordinator.MemberDescription:
		c.fields(&v.Member, &v.InstanceID, &v.ClientID, &v.ClientHost, &v.Epoch, &v.Topics, &v.RebalanceTimeout, &v.SessionTimeout,
			&v.Assigned, &v.Revoking, &v.Target)
	case *sharetype.Request:
		c.fields(&v.Member.ID, &v.MaxRecords, &v.MaxBytes, &v.Suspect, &v.NextLock, &v.Acks, &v.Leave)
	case *sharetype.Result:
		c.fields(&v.AckErrs, &v.Deliveries, &v.Unreceived, &v.ReadErr, &v.More, &v.Suspects)
	case *storetype.KeyRange:
		c.fields(&v.From, &v.To, &v.Reverse)
	case *queueapi.Request:
		c.fields(&v.Op, &v.Group, &v.State, &v.Page, &v.Limit, &v.Key, &v.All, &v.Job, &v.At, &v.Topic, &v.Schedule)
	case *queueapi.Response:
		c.fields(&v.Jobs, &v.Schedules, &v.Next, &v.State, &v.Totals)
	case *queueapi.Totals:
		c.fields(&v.Changed, new(int64), &v.Examined, &v.Uncertain) // the second position is unused
	default:
		return false
	}
	return true
}
