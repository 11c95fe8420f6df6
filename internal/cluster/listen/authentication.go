package listen

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/raftmeta"
)

// Declarations keeps the access.Authentication of the cluster's nodes in the metadata.
type Declarations struct {
	core  *core.Core
	tasks core.Tasks
}

// NewDeclarations returns the node's Declarations.
func NewDeclarations(c *core.Core) *Declarations {
	return &Declarations{core: c}
}

// Wait waits for the goroutines of ds, which end once the core is canceled.
func (ds *Declarations) Wait() { ds.tasks.Wait() }

// declaration returns a node's declaration. Mode is empty if there is none.
func declaration(img *raftmeta.Image, node base.NodeID, listener string) access.Authentication {
	return access.Declaration(img.ConfigSet(), node, listener)
}

// Required returns the strongest declaration that applies to a listener; "" is the main
// one. In a tie, a declaration for the listener itself wins, and then the most recent.
func (ds *Declarations) Required(listener string) access.Authentication {
	img := ds.core.Machine.Image()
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

// Declare records what this node's configuration requires, and keeps the declarations
// complete until the node closes. With withdraw, it replaces a stronger declaration of this node
// and drops those of removed nodes and of the data that founded the cluster. When it returns nil, Required accounts for every
// live node. It is called once for each listener, before Listeners.Serve.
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
	d := declarer{core: ds.core, declarations: ds, own: own, withdraw: withdraw, open: make(map[base.NodeID]raftmeta.RaftIndex)}
	if err := d.run(ctx, false); err != nil {
		return fmt.Errorf("leat: node %d: determining whether clients must authenticate: %w", ds.core.Self, err)
	}
	if own.Listener == "" {
		ds.tasks.Go(func() { _ = d.run(ds.core.Ctx, true) }) // fails only when the node closes
	}
	return nil
}

// declarer writes its node's declaration, and declarations for nodes of older builds, which write
// none.
type declarer struct {
	core         *core.Core
	declarations *Declarations
	own          access.Authentication
	withdraw     bool
	// open holds the broker epochs at which undeclared nodes were found to require no
	// authentication.
	open map[base.NodeID]raftmeta.RaftIndex
}

// run retries step until it succeeds. With follow, it repeats after each metadata change.
func (d *declarer) run(ctx context.Context, follow bool) error {
	w := d.core.Machine.Watch(nil)
	defer w.Close()
	retry := base.NewBackoff(d.core.Clock, 50*time.Millisecond, time.Second)
	for {
		err := d.step(ctx)
		if err != nil {
			if ctx.Err() == nil {
				d.core.Faults.Begin(slog.LevelWarn, access.AuthenticationPrefix, "", err, "leat: cannot determine yet whether the cluster requires authentication; retrying")
			}
			if ended := retry.Wait(ctx, nil); ended != nil {
				return fmt.Errorf("%w (last attempt: %v)", ended, err)
			}
			continue
		}
		d.core.Faults.End(access.AuthenticationPrefix)
		retry.Reset()
		if !follow {
			return nil
		}
		if _, err := w.Next(ctx); err != nil {
			return err
		}
	}
}

func (d *declarer) step(ctx context.Context) error {
	img := d.core.Machine.Image()
	// Every build needs the secret for SASL. An open cluster with stored users also has it.
	secret := access.Secret(d.core.Configs) != ""
	stored := declaration(img, d.core.Self, d.own.Listener)
	d.own.Epoch = raftmeta.RaftIndex(d.core.Epoch())
	due := stored.Epoch < d.own.Epoch && (d.withdraw || d.own.Mode.Strength() >= stored.Mode.Strength())
	// AuthNone only saves other nodes from probing this node, which may be waiting for them.
	due = due && (secret || d.own.Mode != access.AuthNone || stored.Mode != "")
	if _, tooOld := raftmeta.PlanVersion(img, raftmeta.MetadataV2); due && tooOld == nil {
		if err := d.core.Configs.AlterConfigured(ctx, access.AuthenticationResource(d.core.Self, d.own.Listener), func(map[string]string) (map[string]string, error) { return d.own.Configs(), nil }); err != nil {
			return err
		}
	}
	if !secret || d.own.Listener != "" { // older builds have only the main listener
		return nil
	}
	for b := range img.Brokers() {
		if d.declarations.Required("").Mode.Strength() >= access.AuthAccess.Strength() {
			break
		}
		if b.ID != d.core.Self && !b.Fenced && d.open[b.ID] != b.Epoch && declaration(img, b.ID, "").Epoch < b.Epoch {
			if err := d.probe(ctx, b); err != nil {
				return fmt.Errorf("node %d at %s: %w", b.ID, b.ClientAddr, err)
			}
		}
	}
	return nil
}

// probe checks whether an undeclared node requires SASL, and if so declares that on its behalf.
func (d *declarer) probe(ctx context.Context, b *raftmeta.Broker) error {
	ctx, cancel := context.WithTimeout(ctx, core.RemoteTimeout)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	declared := func() bool { return declaration(d.core.Machine.Image(), b.ID, "").Epoch >= b.Epoch }
	watcher.Go(func() { // a starting node declares itself before it responds
		for changed := d.core.Configs.ConfigsChanged(); !declared(); changed = d.core.Configs.ConfigsChanged() {
			select {
			case <-changed:
			case <-ctx.Done():
				return
			}
		}
		cancel()
	})
	err := d.ask(ctx, b, declared)
	if declared() {
		return nil
	}
	return err
}

func (d *declarer) ask(ctx context.Context, b *raftmeta.Broker, declared func() bool) error {
	demands, err := d.core.Peers.Serves(ctx, b.ClientAddr, kmsg.SASLAuthenticate)
	if err != nil {
		return err
	}
	if !demands {
		d.open[b.ID] = b.Epoch
		return nil
	}
	return d.core.Configs.AlterConfigured(ctx, access.AuthenticationResource(b.ID, ""), func(now map[string]string) (map[string]string, error) {
		if declared() {
			return now, nil
		}
		return access.Authentication{Mode: access.AuthAccess}.Configs(), nil
	})
}
