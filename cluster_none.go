//go:build leat_nocluster

package leat

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/directory/loss"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
)

const noClusterSupport = "this program was built with the tag leat_nocluster, which leaves out clustering"

// checkClusterSupport rejects Config.Cluster before Open touches the directory.
func checkClusterSupport() error {
	return &ConfigError{Property: "Cluster", Value: "set", Rule: "must be nil: " + noClusterSupport}
}

func (*Log) openNode(context.Context, local.Machine) error { return checkClusterSupport() }
func (*Config) checkNodeCertificate() error                { return checkClusterSupport() }

func (*Config) openStoppedNode(*store.Store) (loss.Node, error) {
	return nil, errors.New("the directory belongs to a cluster node, but " + noClusterSupport)
}

func recoverNode(context.Context, Config, RecoverConfig) (Recovery, error) {
	return Recovery{}, errors.New("leat: cannot recover a cluster: " + noClusterSupport)
}
