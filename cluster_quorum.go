package leat

import "github.com/leatlog/leat/internal/engine"

// ErrNoQuorum is returned by [Log.Ready] on a node that cannot reach a majority of the metadata
// voters, because they are down or the node is isolated.
var ErrNoQuorum = engine.ErrNoQuorum
