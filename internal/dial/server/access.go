package server

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/topic/catalog"
)

// The operations of ACLs.
const (
	aclRead         = kmsg.ACLOperationRead
	aclWrite        = kmsg.ACLOperationWrite
	aclDescribe     = kmsg.ACLOperationDescribe
	aclDelete       = kmsg.ACLOperationDelete
	aclAlter        = kmsg.ACLOperationAlter
	aclAlterConfigs = kmsg.ACLOperationAlterConfigs
)

type none = protocol.None

// denied makes the listener's authorization errors match engine.ErrDenied.
func denied(err error) error {
	if e, ok := errors.AsType[*kafkatype.Error](err); ok {
		switch e.Code {
		case kafkatype.TopicAuthorizationFailed, kafkatype.GroupAuthorizationFailed, kafkatype.ClusterAuthorizationFailed:
			return fmt.Errorf("%w: %s", engine.ErrDenied, e.Text)
		}
	}
	return err
}

func (c *call) need(a access.Action) error { return denied(c.Conn.Authorize(c.Ctx, a)) }

// needTopics requires an ACL on the topic of each item.
func needTopics[T any](c *call, acl kmsg.ACLOperation, list []T, topic func(T) string) error {
	for i, item := range list {
		if i == 0 || topic(item) != topic(list[i-1]) {
			if err := c.needTopic(acl, topic(item)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *call) needTopic(acl kmsg.ACLOperation, name string) error {
	if err := catalog.ValidateTopicName(name); err != nil {
		return err
	}
	return c.need(access.OnTopic(acl, name))
}

func (c *call) needGroup(acl kmsg.ACLOperation, group string) error {
	if err := catalog.ValidateGroupID(group); err != nil {
		return err
	}
	return c.need(access.OnGroup(acl, group))
}

// hidesTopic and hidesGroup report whether a name must be left out of a reply.
func (c *call) hidesTopic(name string) bool {
	return !c.Conn.Allows(c.Ctx, access.OnTopic(aclDescribe, name))
}

func (c *call) hidesGroup(name string) bool {
	return !c.Conn.Allows(c.Ctx, access.OnGroup(aclDescribe, name))
}

// errHiddenTopics denies a description that would be misleading without some topics.
var errHiddenTopics = fmt.Errorf("%w: the group uses topics that the user may not describe", engine.ErrDenied)

// partition returns a partition if the client has an ACL on its topic. An internal topic can only be read.
func (c *call) partition(acl kmsg.ACLOperation, ref protocol.Ref) (*catalog.Partition, error) {
	t := c.Topics.Catalog.ByID(ref.Topic)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	if err := c.need(access.OnTopic(acl, t.Name)); err != nil {
		return nil, err
	}
	if acl == aclWrite || acl == aclAlterConfigs { // catalog.Admin rejects the other changes
		if err := catalog.RejectInternal(t.Name, "cannot be changed by a client"); err != nil {
			return nil, err
		}
	}
	return t.Partition(ref.Partition)
}

// onPartition is handle for an operation on a partition or its topic.
func onPartition[Q, R any](s *Server, op protocol.Op[protocol.At[Q], R], acl kmsg.ACLOperation, serve func(*call, *catalog.Partition, Q) (R, error)) {
	handle(s, op, func(c *call, q *protocol.At[Q]) (none R, _ error) {
		p, err := c.partition(acl, q.In)
		if err != nil {
			return none, err
		}
		return serve(c, p, q.Arg)
	})
}

// coordinator returns the coordinators if the client has an ACL on a group. Without create, it returns
// coordinator.ErrGroupNotFound if the Log has never had a group.
func (c *call) coordinator(acl kmsg.ACLOperation, group string, create bool) (engine.Groups, error) {
	if err := c.needGroup(acl, group); err != nil {
		return nil, err
	}
	g, err := c.Groups.Service(c.Ctx, create)
	if g == nil {
		return nil, cmp.Or[error](err, coordinator.UnknownGroup(group))
	}
	return g, c.Groups.Sweep(c.Ctx, g, group)
}

// worker returns the member that stands for a client's worker. No id names a worker of the server or of another user.
func (c *call) worker(id string) queue.Member {
	user, _ := c.Conn.Client()
	sum := sha256.Sum256(append(binfmt.AppendBytes(nil, user), id...))
	return queue.Member{ID: sharetype.DialedPrefix + hex.EncodeToString(sum[:16]), Embedded: true}
}
