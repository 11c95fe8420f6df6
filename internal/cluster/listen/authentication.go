package listen

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/raftmeta"
)

// Declarations keeps the access.Authentication of the cluster's nodes in the metadata.
type Declarations struct {
	core *core.Core
}

// NewDeclarations returns the node's Declarations.
func NewDeclarations(c *core.Core) *Declarations {
	return &Declarations{core: c}
}

// declaration returns a node's declaration. Mode is empty if there is none.
func declaration(img *raftmeta.Image, node base.NodeID, listener string) access.Authentication {
	return access.Declaration(img.ConfigSet(), node, listener)
}

// Required returns the strongest declaration of all listeners, as it applies to one of them; "" is the main one.
// In a tie, a declaration for the listener itself wins, and then one for the main listener.
func (ds *Declarations) Required(listener string) access.Authentication {
	img := ds.core.Machine.Image()
	required, all := nearestDeclaration(img, listener), access.ClusterRequirement(img.ConfigSet())
	if required.Mode.Strength() >= all.Mode.Strength() {
		return required
	}
	// Only additional listeners of other names require that much. If they differ, this one might inherit the more permissive.
	for d := range access.Declarations(img.ConfigSet()) {
		current := strongestDeclaration(img, d.Listener)
		if current.Mode == all.Mode && current.Policy != all.Policy {
			all.Policy = ""
		}
	}
	return all
}

// Waived is the Declarations of a listener that turns authentication off. It ignores the additional listeners of other names.
type Waived struct{ *Declarations }

// Required implements clientauth.Declarations.
func (w Waived) Required(listener string) access.Authentication {
	return nearestDeclaration(w.core.Machine.Image(), listener)
}

// nearestDeclaration returns the strongest declaration for a listener's name or for the main listener. In a tie, the former wins.
func nearestDeclaration(img *raftmeta.Image, listener string) access.Authentication {
	required := strongestDeclaration(img, "")
	if listener != "" {
		if own := strongestDeclaration(img, listener); own.Mode.Strength() >= required.Mode.Strength() {
			return own
		}
	}
	return required
}

func strongestDeclaration(img *raftmeta.Image, listener string) access.Authentication {
	best := access.Authentication{Mode: access.AuthNone}
	if founding := declaration(img, 0, listener); founding.Outranks(best) {
		best = founding
	}
	consider := func(b *raftmeta.Broker) bool {
		if a := declaration(img, b.ID, listener); a.Outranks(best) {
			best = a
		}
		return true
	}
	img.Brokers()(consider)
	img.RemovedBrokers()(consider)
	return best
}

// Declare records what this node's configuration requires. With withdraw, it replaces a stronger declaration of this node,
// and drops those of removed nodes and of the data that founded the cluster. It is called once for each listener,
// before Listeners.Serve, and retries until ctx ends.
func (ds *Declarations) Declare(ctx context.Context, own access.Authentication, withdraw bool) error {
	own.Node = ds.core.Self
	if withdraw {
		absent := []base.NodeID{0}
		for b := range ds.core.Machine.Image().RemovedBrokers() {
			absent = append(absent, b.ID)
		}
		for _, id := range absent {
			if declaration(ds.core.Machine.Image(), id, own.Listener).Mode.Strength() == 0 {
				continue
			}
			err := ds.core.Configs.AlterConfigured(ctx, access.AuthenticationResource(id, own.Listener), func(map[string]string) (map[string]string, error) { return nil, nil })
			if err != nil {
				return fmt.Errorf("leat: node %d: withdrawing the authentication of removed node %d: %w", ds.core.Self, id, err)
			}
		}
	}
	retry := base.NewBackoff(ds.core.Clock, 50*time.Millisecond, time.Second)
	for {
		err := ds.declare(ctx, own, withdraw)
		if err == nil {
			ds.core.Faults.End(access.AuthenticationPrefix)
			return nil
		}
		if ctx.Err() == nil {
			ds.core.Faults.Begin(slog.LevelWarn, access.AuthenticationPrefix, "", err, "leat: cannot determine yet whether the cluster requires authentication; retrying")
		}
		if ended := retry.Wait(ctx, nil); ended != nil {
			return fmt.Errorf("leat: node %d: determining whether clients must authenticate: %w (last attempt: %v)", ds.core.Self, ended, err)
		}
	}
}

// declare stores own, unless the stored declaration is current, or is stronger and not to be withdrawn.
func (ds *Declarations) declare(ctx context.Context, own access.Authentication, withdraw bool) error {
	stored := declaration(ds.core.Machine.Image(), own.Node, own.Listener)
	own.Epoch = raftmeta.RaftIndex(ds.core.Epoch())
	due := stored.Epoch < own.Epoch && (withdraw || own.Mode.Strength() >= stored.Mode.Strength())
	matters := own.Mode != access.AuthNone || stored.Mode != ""
	if !due || !matters {
		return nil
	}
	return ds.core.Configs.AlterConfigured(ctx, access.AuthenticationResource(own.Node, own.Listener), func(map[string]string) (map[string]string, error) { return own.Configs(), nil })
}
