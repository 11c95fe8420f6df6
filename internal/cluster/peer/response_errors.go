package peer

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// responseErrors converts the error codes in a node's response to errors.
type responseErrors struct {
	node base.NodeID
	api  kmsg.Key
}

// code returns the error for a top-level error code, or nil if the code is 0.
func (a responseErrors) code(code int16, message *string) error {
	if code == 0 {
		return nil
	}
	e := &Error{Code: code, API: a.api, Node: a.node, Partition: -1, LeaderEpoch: -1}
	if message != nil {
		e.Message = *message
	}
	return e
}

// group is like code, for an error that concerns a group.
func (a responseErrors) group(group string, code int16, message *string) error {
	err := a.code(code, message)
	if e, ok := err.(*Error); ok {
		e.Group = group
	}
	return err
}

// partition is like code, for an error that concerns a partition. It records the current leader if
// the peer reported one.
func (a responseErrors) partition(tp *PartitionRef, code int16, message *string, leader, epoch int32) error {
	err := a.code(code, message)
	if e, ok := err.(*Error); ok {
		e.Topic, e.Partition = tp.label(), tp.Partition
		if leader > 0 {
			e.Leader, e.LeaderEpoch = base.NodeID(leader), base.LeaderEpoch(epoch)
		}
	}
	return err
}

// missingGroup returns the error for a response that does not cover exactly the requested group.
func (a responseErrors) missingGroup(group string) error {
	return fmt.Errorf("%w: response from node %d to %s is missing group %q", ErrMalformed, a.node, a.api.Name(), group)
}

// missingPartition returns the error for a response that lacks a requested partition.
func (a responseErrors) missingPartition(tp *PartitionRef) error {
	return fmt.Errorf("%w: response from node %d to %s is missing topic %q partition %d", ErrMalformed, a.node, a.api.Name(), tp.label(), tp.Partition)
}
