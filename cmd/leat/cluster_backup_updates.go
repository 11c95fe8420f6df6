package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/engine"
)

// watchUpdates finds out whether the brokers are a Log without a cluster, whose updates are no transactions. It warns
// if this user may not know.
func (s *backupSource) watchUpdates(ctx context.Context) error {
	err := s.retry(ctx, func(ctx context.Context) (err error) {
		s.updates, err = readTwice("the brokers", func() (bool, error) {
			m, err := s.adm.BrokerMetadata(ctx)
			if err != nil || !slices.Equal(m.Brokers.NodeIDs(), []int32{engine.AloneID}) {
				return false, about(err, "", "listing the brokers")
			}
			if _, err = s.lastUpdate(ctx); errors.Is(err, errors.ErrUnsupported) {
				return false, nil
			}
			return err == nil, err
		})
		return err
	})
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		s.warnings = append(s.warnings, "what Log.Update or Log.Process stored meanwhile may be in some partitions and not in others: "+
			"to see that it is not, the user needs the right describe-configs on the cluster")
		return nil
	}
	return err
}

// updatedDuring calls fn, and tells whether a Log without a cluster has stored an update meanwhile.
func (s *backupSource) updatedDuring(ctx context.Context, fn func() error) (bool, error) {
	if !s.updates {
		return false, fn()
	}
	before, err := s.lastUpdate(ctx)
	if err != nil {
		return false, err
	}
	if err := fn(); err != nil {
		return false, err
	}
	after, err := s.lastUpdate(ctx)
	return after == "" || after != before, err
}

func (s *backupSource) lastUpdate(ctx context.Context) (mark string, err error) {
	if mark, err = ownProperty(ctx, s.client, engine.AloneID, lastUpdateProperty); err != nil {
		return "", fmt.Errorf("node %d does not tell of %s: %w", engine.AloneID, lastUpdateProperty, err)
	}
	return mark, nil
}
