package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// errTimedOut is wrapped in the cause of a context that --timeout has cancelled.
var errTimedOut = errors.New("did not respond")

// changeTracker is a client hook that records whether a command has sent a request that changes
// something. Brokers may still apply such a request after it has timed out.
type changeTracker struct{ sent atomic.Bool }

// OnBrokerWrite implements kgo.HookBrokerWrite.
func (c *changeTracker) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	switch kmsg.Key(key) {
	case kmsg.CreateTopics, kmsg.DeleteTopics, kmsg.CreatePartitions, kmsg.DeleteRecords, kmsg.AlterConfigs, kmsg.IncrementalAlterConfigs,
		kmsg.DeleteGroups, kmsg.OffsetCommit, kmsg.OffsetDelete, kmsg.CreateACLs, kmsg.DeleteACLs, kmsg.AlterClientQuotas,
		kmsg.AlterUserSCRAMCredentials, kmsg.AlterPartitionAssignments, kmsg.ElectLeaders, kmsg.UnregisterBroker, kmsg.AlterShareGroupOffsets:
		c.sent.Store(true)
	}
}

// explain adds to a timeout that the outcome is unknown, if a change was sent.
func (c *changeTracker) explain(err error) error {
	timedOut := errors.Is(err, errTimedOut) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, kerr.RequestTimedOut)
	if !timedOut || !c.sent.Load() {
		return err
	}
	return fmt.Errorf("%w; the outcome is unknown: the change may have been applied, or may be applied later", err)
}
