package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// ErrNoBrokers is returned for a Metadata response without content.
var ErrNoBrokers = errors.New("the Metadata response lists no brokers")

// Cluster is the best available metadata of all topics. No partition in it has a leader that is down.
type Cluster struct {
	*kmsg.MetadataResponse
	// Unreachable has the error of each listed broker that did not respond.
	Unreachable map[int32]error
	// Source is the broker that the metadata is from.
	Source kmsg.Requestor
	// Hidden counts the partitions that the user may not describe. It is nil if the brokers do not
	// report it.
	Hidden *wire.HiddenPartitions

	leaders, replicas map[int32]int // partition counts by broker
}

// Node is a broker of a Cluster.
type Node struct {
	ID   int32
	Host string
	Port int32
	Rack *string
	// Leaders and Replicas count the node's partitions among those that the metadata describes.
	Leaders, Replicas int
}

// electionPoll is how often DescribeCluster looks for a controller.
const electionPoll = 200 * time.Millisecond

// DescribeCluster queries every broker, because a cluster without a quorum cannot fence dead nodes. It
// prefers the controller's metadata, since another broker may be isolated. It waits up to timeout for
// each broker, and up to election for a controller.
func DescribeCluster(ctx context.Context, client *kgo.Client, timeout, election time.Duration) (*Cluster, error) {
	m, err := askAnyBroker(ctx, client)
	if err != nil {
		return nil, err
	}
	c := &Cluster{Source: client}
	for until := time.Now().Add(election); !c.findSource(ctx, client, m.Brokers, timeout) && time.Now().Before(until); {
		select {
		case <-time.After(electionPoll):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	req := kmsg.NewPtrMetadataRequest()
	wire.AskHidden(req)
	c.MetadataResponse, err = askMetadata(ctx, c.Source, req)
	if err != nil {
		return nil, err
	}
	c.Hidden = wire.Hidden(c.MetadataResponse)
	c.removeDeadLeaders()
	c.countPartitions()
	return c, nil
}

// findSource sets Source and Unreachable, and reports whether the cluster seems to have a quorum.
func (c *Cluster) findSource(ctx context.Context, client *kgo.Client, brokers []kmsg.MetadataResponseBroker, timeout time.Duration) bool {
	controllers := make([]int32, len(brokers))
	errs := EachBroker(ctx, timeout, len(brokers), func(ctx context.Context, i int) error {
		m, err := askBrokers(ctx, client.Broker(int(brokers[i].NodeID)))
		if err == nil {
			controllers[i] = m.ControllerID
		}
		return err
	})
	const responds, knowsController, isController = 1, 2, 3
	best := 0
	c.Unreachable = make(map[int32]error)
	for i, b := range brokers {
		rank := responds
		switch {
		case errs[i] != nil:
			c.Unreachable[b.NodeID] = errs[i]
			continue
		case controllers[i] == b.NodeID:
			rank = isController
		case controllers[i] >= 0:
			rank = knowsController
		}
		if rank > best {
			best, c.Source = rank, client.Broker(int(b.NodeID))
		}
	}
	// A broker that has just lost its quorum reports the old controller until an election timeout.
	return best >= knowsController && 2*len(c.Unreachable) < len(brokers)
}

// Quorum reports whether the cluster has a controller. Otherwise the metadata may be stale.
func (c *Cluster) Quorum() bool { return c.ControllerID >= 0 }

// Down reports whether a broker is fenced or, if no controller could fence it, unreachable.
func (c *Cluster) Down(id int32) bool {
	return !c.Quorum() && c.Unreachable[id] != nil || !c.lists(id)
}

func (c *Cluster) lists(id int32) bool {
	return slices.ContainsFunc(c.Brokers, func(b kmsg.MetadataResponseBroker) bool { return b.NodeID == id })
}

// removeDeadLeaders applies the brokers' rule for offline partitions where they cannot: without a
// quorum, or because they run an earlier version.
func (c *Cluster) removeDeadLeaders() {
	for i := range c.Topics {
		for j := range c.Topics[i].Partitions {
			p := &c.Topics[i].Partitions[j]
			if c.Down(p.Leader) {
				p.Leader = -1
			}
			if c.Quorum() {
				continue
			}
			p.ISR = slices.DeleteFunc(p.ISR, c.Down)
			if up := slices.DeleteFunc(slices.Clone(p.Replicas), c.Down); 2*len(up) <= len(p.Replicas) {
				p.Leader = -1
			}
		}
	}
}

func (c *Cluster) countPartitions() {
	c.leaders, c.replicas = make(map[int32]int), make(map[int32]int)
	for i := range c.Topics {
		for j := range c.Topics[i].Partitions {
			p := &c.Topics[i].Partitions[j]
			c.leaders[p.Leader]++
			for _, id := range p.Replicas {
				c.replicas[id]++
			}
		}
	}
}

// Nodes returns the brokers that are not fenced.
func (c *Cluster) Nodes() []Node {
	nodes := make([]Node, len(c.Brokers))
	for i, b := range c.Brokers {
		nodes[i] = Node{b.NodeID, b.Host, b.Port, b.Rack, c.leaders[b.NodeID], c.replicas[b.NodeID]}
	}
	return nodes
}

// Fenced returns the brokers that Nodes omits, or the error of [FencedNodes].
func (c *Cluster) Fenced(ctx context.Context) ([]Node, error) {
	fenced, err := FencedNodes(ctx, c.Source)
	for i := range fenced {
		fenced[i].Replicas = c.replicas[fenced[i].ID]
	}
	return slices.DeleteFunc(fenced, func(n Node) bool { return c.lists(n.ID) }), err
}

// FencedNodes returns the fenced brokers, without partition counts. It returns errors.ErrUnsupported if
// from does not serve DescribeCluster.
func FencedNodes(ctx context.Context, from kmsg.Requestor) (fenced []Node, err error) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.EndpointType, req.IncludeFencedBrokers = 1, true
	resp, err := req.RequestWith(ctx, from)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	switch {
	case err != nil && LacksAPI(ctx, from, kmsg.DescribeCluster):
		return nil, errors.ErrUnsupported
	case err != nil || len(resp.Brokers) == 0:
		return nil, cmp.Or(err, ErrNoResult)
	}
	for _, b := range resp.Brokers {
		if b.IsFenced {
			fenced = append(fenced, Node{ID: b.NodeID, Host: b.Host, Port: b.Port, Rack: b.Rack})
		}
	}
	return fenced, nil
}

const (
	// hedgeDelay is how long askAnyBroker waits before it also queries the next broker.
	hedgeDelay = 500 * time.Millisecond
	// hedgesMax bounds its requests.
	hedgesMax = 16
)

// askAnyBroker returns the first response to askBrokers. The client sends each request to another broker,
// and would wait long for one that accepts connections but does not respond, such as a starting node.
func askAnyBroker(ctx context.Context, client *kgo.Client) (*kmsg.MetadataResponse, error) {
	type result struct {
		m   *kmsg.MetadataResponse
		err error
	}
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, hedgesMax)
	hedge := time.NewTicker(hedgeDelay)
	defer hedge.Stop()
	for sent := 0; ; sent++ {
		if sent < hedgesMax {
			inFlight.Go(func() {
				m, err := askBrokers(ctx, client)
				results <- result{m, err}
			})
		}
		select {
		case r := <-results: // the client has tried other brokers before it returns an error
			return r.m, r.err
		case <-hedge.C:
		}
	}
}

// askBrokers requests only the brokers and the controller.
func askBrokers(ctx context.Context, from kmsg.Requestor) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	return askMetadata(ctx, from, req)
}

// askMetadata bypasses kgo's cache.
func askMetadata(ctx context.Context, from kmsg.Requestor, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	m, err := req.RequestWith(ctx, from)
	if err == nil {
		err = kerr.ErrorForCode(m.ErrorCode)
	}
	if err == nil && len(m.Brokers) == 0 {
		err = ErrNoBrokers
	}
	return m, err
}

// EachBroker calls ask for n brokers concurrently, and returns the error of each.
func EachBroker(ctx context.Context, timeout time.Duration, n int, ask func(ctx context.Context, i int) error) []error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			errs[i] = ask(ctx, i)
			if errors.Is(errs[i], context.DeadlineExceeded) {
				errs[i] = fmt.Errorf("no response within %v", timeout)
			}
		})
	}
	wg.Wait()
	return errs
}
