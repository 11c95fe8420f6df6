package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/raftmeta"
)

// AuthMode is the client authentication that a node's own configuration requires. The values are
// stored.
type AuthMode string

// The modes, from the weakest to the strongest.
const (
	AuthNone        AuthMode = "none"
	AuthCertificate AuthMode = "certificate" // TLS requires a client certificate
	AuthAccess      AuthMode = "access"      // clients authenticate, and ACLs apply
)

func (m AuthMode) strength() int {
	switch m {
	case "", AuthNone:
		return 0
	case AuthCertificate:
		return 1
	}
	return 2 // includes modes of later builds
}

// Authentication is a node's declaration in the metadata. The strongest declaration applies to the
// whole cluster. Until it is withdrawn, a declaration survives the node's removal and a restart
// with a weaker configuration.
//
// Each is stored as the configs of one ResourceNodes resource, which every build with MetadataV2
// stores and older builds do not read.
type Authentication struct {
	Node base.NodeID
	// Listener names an additional listener, and limits the declaration to listeners of that name.
	Listener string
	Mode     AuthMode
	// Policy is what other nodes need to enforce the same AuthAccess; empty if they cannot.
	Policy string
	// epoch is the node's broker epoch at the declaration; 0 if another node declared on its
	// behalf.
	epoch raftmeta.RaftIndex
}

const authenticationPrefix = "authentication/"

func authenticationResource(node base.NodeID, listener string) raftmeta.Resource {
	name := authenticationPrefix + strconv.FormatUint(uint64(node), 10)
	if listener != "" {
		name += "/" + listener
	}
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: name}
}

func (a Authentication) configs() map[string]string {
	return map[string]string{"mode": string(a.Mode), "policy": a.Policy, "epoch": strconv.FormatUint(uint64(a.epoch), 10)}
}

// declaration returns a node's declaration. Mode is empty if there is none.
func declaration(img *raftmeta.Image, node base.NodeID, listener string) Authentication {
	set := img.Configured(authenticationResource(node, listener))
	if set == nil {
		return Authentication{Node: node, Listener: listener}
	}
	epoch, _ := strconv.ParseUint(set.Configs["epoch"], 10, 64) // written by configs
	return Authentication{Node: node, Listener: listener, Mode: AuthMode(set.Configs["mode"]), Policy: set.Configs["policy"], epoch: raftmeta.RaftIndex(epoch)}
}

// RequiredAuthentication returns the strongest declaration that applies to a listener; "" is the main
// one. In a tie, a declaration for the listener itself wins, and then the most recent.
func (c *Node) RequiredAuthentication(listener string) Authentication {
	img := c.machine.Image()
	required := strongestDeclaration(img, "")
	if listener != "" {
		if own := strongestDeclaration(img, listener); own.Mode.strength() >= required.Mode.strength() {
			return own
		}
	}
	return required
}

func strongestDeclaration(img *raftmeta.Image, listener string) Authentication {
	best := Authentication{Mode: AuthNone}
	consider := func(b *raftmeta.Broker) bool {
		a := declaration(img, b.ID, listener)
		if by := a.Mode.strength() - best.Mode.strength(); by > 0 || by == 0 && a.Mode.strength() > 0 && a.epoch > best.epoch {
			best = a
		}
		return true
	}
	img.Brokers()(consider)
	img.RemovedBrokers()(consider)
	return best
}

// DeclareAuthentication records what this node's configuration requires, and keeps the declarations
// complete until the node closes. With withdraw, it replaces a stronger declaration of this node
// and drops those of removed nodes. When it returns nil, RequiredAuthentication accounts for every
// live node. It is called once for each listener, before ServeClients.
func (c *Node) DeclareAuthentication(ctx context.Context, own Authentication, withdraw bool) error {
	own.Node = c.self
	if withdraw {
		for b := range c.machine.Image().RemovedBrokers() {
			err := c.AlterConfigured(ctx, authenticationResource(b.ID, own.Listener), func(map[string]string) (map[string]string, error) { return nil, nil })
			if err != nil {
				return fmt.Errorf("leat: node %d: withdrawing the authentication of removed node %d: %w", c.self, b.ID, err)
			}
		}
	}
	d := declarer{c: c, own: own, withdraw: withdraw, open: make(map[base.NodeID]raftmeta.RaftIndex)}
	if err := d.run(ctx, false); err != nil {
		return fmt.Errorf("leat: node %d: determining whether clients must authenticate: %w", c.self, err)
	}
	if own.Listener == "" {
		c.wg.Go(func() { _ = d.run(c.ctx, true) }) // fails only when the node closes
	}
	return nil
}

// declarer writes its node's declaration, and declarations for nodes of older builds, which write
// none.
type declarer struct {
	c        *Node
	own      Authentication
	withdraw bool
	// open holds the broker epochs at which undeclared nodes were found to require no
	// authentication.
	open map[base.NodeID]raftmeta.RaftIndex
}

// run retries step until it succeeds. With follow, it repeats after each metadata change.
func (d *declarer) run(ctx context.Context, follow bool) error {
	w := d.c.machine.Watch(nil)
	defer w.Close()
	retry := base.NewBackoff(d.c.clock, 50*time.Millisecond, time.Second)
	for {
		err := d.step(ctx)
		if err != nil {
			if ctx.Err() == nil {
				d.c.faults.Begin(slog.LevelWarn, authenticationPrefix, "", err, "leat: cannot determine yet whether the cluster requires authentication; retrying")
			}
			if ended := retry.Wait(ctx, nil); ended != nil {
				return fmt.Errorf("%w (last attempt: %v)", ended, err)
			}
			continue
		}
		d.c.faults.End(authenticationPrefix)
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
	c, img := d.c, d.c.machine.Image()
	// Every build needs the secret for SASL. An open cluster with stored users also has it.
	secret := access.Secret(c) != ""
	stored := declaration(img, c.self, d.own.Listener)
	d.own.epoch = raftmeta.RaftIndex(c.epoch.Load())
	due := stored.epoch < d.own.epoch && (d.withdraw || d.own.Mode.strength() >= stored.Mode.strength())
	// AuthNone only saves other nodes from probing this node, which may be waiting for them.
	due = due && (secret || d.own.Mode != AuthNone || stored.Mode != "")
	if _, tooOld := raftmeta.PlanVersion(img, raftmeta.MetadataV2); due && tooOld == nil {
		if err := c.AlterConfigured(ctx, authenticationResource(c.self, d.own.Listener), func(map[string]string) (map[string]string, error) { return d.own.configs(), nil }); err != nil {
			return err
		}
	}
	if !secret || d.own.Listener != "" { // older builds have only the main listener
		return nil
	}
	for b := range img.Brokers() {
		if c.RequiredAuthentication("").Mode.strength() >= AuthAccess.strength() {
			break
		}
		if b.ID != c.self && !b.Fenced && d.open[b.ID] != b.Epoch && declaration(img, b.ID, "").epoch < b.Epoch {
			if err := d.probe(ctx, b); err != nil {
				return fmt.Errorf("node %d at %s: %w", b.ID, b.ClientAddr, err)
			}
		}
	}
	return nil
}

// probe checks whether an undeclared node requires SASL, and if so declares that on its behalf.
func (d *declarer) probe(ctx context.Context, b *raftmeta.Broker) error {
	ctx, cancel := context.WithTimeout(ctx, remoteTimeout)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	declared := func() bool { return declaration(d.c.machine.Image(), b.ID, "").epoch >= b.Epoch }
	watcher.Go(func() { // a starting node declares itself before it responds
		for changed := d.c.ConfigsChanged(); !declared(); changed = d.c.ConfigsChanged() {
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
	demands, err := d.c.peers.Serves(ctx, b.ClientAddr, kmsg.SASLAuthenticate)
	if err != nil {
		return err
	}
	if !demands {
		d.open[b.ID] = b.Epoch
		return nil
	}
	return d.c.AlterConfigured(ctx, authenticationResource(b.ID, ""), func(now map[string]string) (map[string]string, error) {
		if declared() {
			return now, nil
		}
		return Authentication{Mode: AuthAccess}.configs(), nil
	})
}
