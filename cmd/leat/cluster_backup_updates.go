package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
)

// watchUpdates detects a standalone Log, whose updates do not use Kafka transactions. It adds a
// warning if the user is not authorized to check.
func (s *backupSource) watchUpdates(ctx context.Context) error {
	err := s.retry(ctx, func(ctx context.Context) (err error) {
		s.updates, err = readTwice("brokers", func() (bool, error) {
			m, err := s.adm.BrokerMetadata(ctx)
			if err != nil || !slices.Equal(m.Brokers.NodeIDs(), []int32{engine.StandaloneID}) {
				return false, annotate(err, "", "listing brokers")
			}
			if _, err = s.lastUpdate(ctx); errors.Is(err, errors.ErrUnsupported) {
				return false, nil
			}
			return err == nil, err
		})
		return err
	})
	if errors.Is(err, kerr.ClusterAuthorizationFailed) {
		s.warnings = append(s.warnings, "concurrent Log.Update or Log.Process transactions may be backed up partially: a consistent backup "+
			"requires the describe-configs ACL on the cluster")
		return nil
	}
	return err
}

// updatedDuring calls fn, and reports whether a standalone Log committed an update in the meantime.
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
	if mark, err = ownProperty(ctx, s.client, engine.StandaloneID, properties.LastUpdate); err != nil {
		return "", fmt.Errorf("node %d does not report %s: %w", engine.StandaloneID, properties.LastUpdate, err)
	}
	return mark, nil
}
