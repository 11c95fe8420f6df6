// tools/platforms.sh puts this file in the place of replication/engine.go, so that tests with a standalone part and a
// clustered part compile on a 32-bit platform. They skip the clustered part.

package replication

import (
	"context"
	"errors"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/cluster/plug"
	"github.com/leatlog/leat/internal/directory/loss"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
)

var errNoEngine = errors.New("clustering needs a 64-bit platform")

func (node) ValidateFirstStart() error { return errNoEngine }

func (node) Open(context.Context, plug.Log) (plug.Inherits, error) { return nil, errNoEngine }

func (node) OpenStopped(*store.Store, string, *seam.Machine) (loss.Node, error) {
	return nil, errNoEngine
}

func recoverNode(context.Context, *leat.Config, RecoverConfig) (Recovery, error) {
	return Recovery{}, errNoEngine
}
