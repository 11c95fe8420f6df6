package listen

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/raftmeta"
)

// Listeners serves the node's client addresses.
type Listeners struct {
	core *core.Core

	all []*listener // the main listener first
}

// NewListeners returns the node's Listeners.
func NewListeners(c *core.Core) *Listeners {
	return &Listeners{core: c}
}

// Close closes the listeners, and waits until they have stopped serving.
func (ls *Listeners) Close() error {
	var errs []error
	for _, l := range ls.all {
		errs = append(errs, l.close())
	}
	return errors.Join(errs...)
}

// listener serves one of the node's client addresses. The main listener has no name, and also
// receives the requests of other nodes.
type listener struct {
	name string
	ln   net.Listener

	cancel context.CancelFunc // nil until Serve
	done   chan struct{}      // closed when serve returns
	err    error              // set by serve before done is closed
}

// Bind binds the client addresses. Connections queue until Serve.
func (ls *Listeners) Bind() error {
	network := ls.core.Config.Network
	if network == nil {
		network = multiraft.TCP{}
	}
	for _, l := range append([]core.Listener{{Listen: ls.core.Config.ClientListen}}, ls.core.Config.Listeners...) {
		ln, err := network.Listen(l.Listen)
		if err != nil {
			return fmt.Errorf("leat: node %d cannot listen for clients: %w", ls.core.Self, err)
		}
		ls.all = append(ls.all, &listener{name: l.Name, ln: ln, done: make(chan struct{})})
	}
	return nil
}

// ServeFunc serves Kafka clients at one of the node's addresses. The main listener has no name.
type ServeFunc func(ctx context.Context, name string, ln net.Listener) error

// Serve starts serving the client addresses, until Close.
func (ls *Listeners) Serve(serve ServeFunc) {
	for _, l := range ls.all {
		ctx, cancel := context.WithCancel(context.Background())
		l.cancel = cancel
		go l.serve(ctx, serve) // close waits for it
	}
}

func (l *listener) serve(ctx context.Context, serve ServeFunc) {
	defer close(l.done)
	err := serve(ctx, l.name, l.ln)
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
// restarts without listeners has none.
const (
	listenersEpoch = "epoch"
	listenerPrefix = "listener." // followed by the name; the value is the advertised address
)

func listenersResource(node raftmeta.NodeID) raftmeta.Resource {
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: "listeners/" + strconv.FormatUint(uint64(node), 10)}
}

// Advertise stores the addresses of the additional listeners. The node must be registered
// but still fenced, so that clients never see it without them.
func (ls *Listeners) Advertise(ctx context.Context) error {
	if len(ls.core.Config.Listeners) == 0 {
		return nil
	}
	if !ls.core.HasVersion(raftmeta.MetadataV2) {
		if err := ls.core.AwaitFounders(ctx); err != nil {
			return err
		}
	}
	configs := map[string]string{listenersEpoch: strconv.FormatUint(ls.core.Epoch(), 10)}
	for _, l := range ls.core.Config.Listeners {
		configs[listenerPrefix+l.Name] = l.Addr
	}
	err := ls.core.Configs.AlterConfigured(ctx, listenersResource(ls.core.Self), func(map[string]string) (map[string]string, error) { return configs, nil })
	if err != nil {
		return fmt.Errorf("leat: node %d: advertising its listeners: %w", ls.core.Self, err)
	}
	return nil
}

// listenerConfigs returns what Advertise stored for a broker's current registration, or nil.
func listenerConfigs(img *raftmeta.Image, b *raftmeta.Broker) map[string]string {
	set := img.Configured(listenersResource(b.ID))
	if set == nil || set.Configs[listenersEpoch] != strconv.FormatUint(uint64(b.Epoch), 10) {
		return nil
	}
	return set.Configs
}

// ClientAddr returns a broker's advertised address for a listener, or "" if it has no such listener.
func ClientAddr(img *raftmeta.Image, b *raftmeta.Broker, listener string) string {
	if listener == "" {
		return b.ClientAddr
	}
	return listenerConfigs(img, b)[listenerPrefix+listener]
}

// MissingListener returns the name of a listener that a node lacks although at least half of the nodes
// have it, or "". While a listener is added or removed node by node, at least half of the nodes
// therefore lack none.
func MissingListener(img *raftmeta.Image, node raftmeta.NodeID) string {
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
		if b := img.Broker(node); b != nil && 2*have[name] >= nodes && ClientAddr(img, b, name) == "" {
			return name
		}
	}
	return ""
}

// Alerts describes the live nodes that the clients of some listener cannot reach.
func Alerts(img *raftmeta.Image) (alerts []string) {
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
			switch addr := ClientAddr(img, b, name); {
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
