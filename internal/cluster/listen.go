package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// listener serves one of the node's client addresses. The main listener has no name, and also
// receives the requests of other nodes.
type listener struct {
	name string
	ln   net.Listener

	cancel context.CancelFunc // nil until ServeClients
	done   chan struct{}      // closed when serve returns
	err    error              // set by serve before done is closed
}

// listenForClients binds the client addresses. Connections queue until ServeClients.
func (c *Node) listenForClients() error {
	network := c.cfg.Network
	if network == nil {
		network = replication.TCP{}
	}
	for _, l := range append([]Listener{{Listen: c.cfg.ClientListen}}, c.cfg.Listeners...) {
		ln, err := network.Listen(l.Listen)
		if err != nil {
			return fmt.Errorf("leat: node %d cannot listen for clients: %w", c.self, err)
		}
		c.listeners = append(c.listeners, &listener{name: l.Name, ln: ln, done: make(chan struct{})})
	}
	return nil
}

// ServeClients starts serving the client addresses, until the node closes.
func (c *Node) ServeClients() error {
	for _, l := range c.listeners {
		ctx, cancel := context.WithCancel(context.Background())
		l.cancel = cancel
		go l.serve(ctx, c.host) // close waits for it
	}
	c.serving.Store(true)
	c.wg.Go(c.txnLoader.run) // needs the Log's coordinator, which needs this node
	for _, sh := range c.shards.all() {
		sh.kick()
	}
	return nil
}

func (l *listener) serve(ctx context.Context, host engine.Host) {
	defer close(l.done)
	err := host.ServeKafka(ctx, l.name, l.ln)
	// Only close cancels ctx, possibly before serving starts.
	if !errors.Is(err, engine.ErrClosed) && !errors.Is(err, context.Canceled) {
		l.err = err
	}
}

func (l *listener) close() error {
	if l.cancel == nil {
		return l.ln.Close()
	}
	l.cancel()
	<-l.done
	return l.err
}

// A node's additional listeners are stored as the configs of a ResourceNodes resource, which older
// builds store but do not read. They count only for the broker epoch that wrote them, so a node that
// restarts without listeners, or with an older build, has none.
const (
	listenersEpoch = "epoch"
	listenerPrefix = "listener." // followed by the name; the value is the advertised address
)

func listenersResource(node raftmeta.NodeID) raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: "listeners/" + strconv.FormatUint(uint64(node), 10)}
}

// advertiseListeners stores the addresses of the additional listeners. The node must be registered
// but still fenced, so that clients never see it without them.
func (c *Node) advertiseListeners(ctx context.Context) error {
	if len(c.cfg.Listeners) == 0 {
		return nil
	}
	if c.machine.Image().Settings().MetadataVersion < raftmeta.MetadataV2 {
		if err := c.AwaitFounders(ctx); err != nil {
			return err
		}
	}
	configs := map[string]string{listenersEpoch: strconv.FormatUint(c.epoch.Load(), 10)}
	for _, l := range c.cfg.Listeners {
		configs[listenerPrefix+l.Name] = l.Addr
	}
	err := c.AlterConfigured(ctx, listenersResource(c.self), func(map[string]string) (map[string]string, error) { return configs, nil })
	if err != nil {
		return fmt.Errorf("leat: node %d: advertising its listeners: %w", c.self, err)
	}
	return nil
}

// listenerConfigs returns what advertiseListeners stored for a broker's current registration, or nil.
func listenerConfigs(img *raftmeta.Image, b *raftmeta.Broker) map[string]string {
	set := img.Configured(listenersResource(b.ID))
	if set == nil || set.Configs[listenersEpoch] != strconv.FormatUint(uint64(b.Epoch), 10) {
		return nil
	}
	return set.Configs
}

// clientAddr returns a broker's advertised address for a listener, or "" if it has no such listener.
func clientAddr(img *raftmeta.Image, b *raftmeta.Broker, listener string) string {
	if listener == "" {
		return b.ClientAddr
	}
	return listenerConfigs(img, b)[listenerPrefix+listener]
}

// missingListener returns the name of a listener that a node lacks although at least half of the nodes
// have it, or "". While a listener is added or removed node by node, at least half of the nodes
// therefore lack none.
func missingListener(img *raftmeta.Image, node raftmeta.NodeID) string {
	nodes, have := 0, make(map[string]int)
	for b := range img.Brokers() {
		nodes++
		for key := range listenerConfigs(img, b) {
			if name, ok := strings.CutPrefix(key, listenerPrefix); ok {
				have[name]++
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(have)) {
		if b := img.Broker(node); b != nil && 2*have[name] >= nodes && clientAddr(img, b, name) == "" {
			return name
		}
	}
	return ""
}

// preferListeners returns order from its first eligible node that misses no listener, if the first node
// misses one.
func preferListeners(img *raftmeta.Image, order []raftmeta.NodeID) []raftmeta.NodeID {
	if len(order) == 0 || missingListener(img, order[0]) == "" {
		return order
	}
	for i, node := range order {
		if b := img.Broker(node); b != nil && b.Eligible() && missingListener(img, node) == "" {
			return order[i:]
		}
	}
	return order
}

// logMissingListener logs while this node lacks a listener.
func (c *Node) logMissingListener() {
	var err error
	if name := missingListener(c.machine.Image(), c.self); name != "" {
		err = fmt.Errorf("clients of listener %q cannot use the partitions that no other node can lead", name)
	}
	c.reportBlocked("node lacks a listener that other nodes have; transferring its leaderships", err)
}

// listenerAlerts describes the live nodes that the clients of some listener cannot reach.
func listenerAlerts(img *raftmeta.Image) (alerts []string) {
	var live []*raftmeta.Broker
	names := make(map[string]bool)
	for b := range img.Brokers() {
		if !b.Live() {
			continue
		}
		live = append(live, b)
		for key := range listenerConfigs(img, b) {
			if name, ok := strings.CutPrefix(key, listenerPrefix); ok {
				names[name] = true
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		owners := make(map[string]raftmeta.NodeID)
		for _, b := range live {
			switch addr := clientAddr(img, b, name); {
			case addr == "":
				alerts = append(alerts, fmt.Sprintf("node %d has no listener %q, whose clients cannot use the partitions that the node leads", b.ID, name))
			case owners[addr] != 0:
				alerts = append(alerts, fmt.Sprintf("nodes %d and %d both advertise %s for listener %q; each node needs its own address", owners[addr], b.ID, addr, name))
			default:
				owners[addr] = b.ID
			}
		}
	}
	return alerts
}
