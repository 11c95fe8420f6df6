package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
)

// clusterData is the data of the cluster page.
type clusterData struct {
	Now        *snapshot
	Nodes      []*node
	Alerts     []alert // that lead to this page
	Affected   []adminclient.AffectedTopic
	Paging     paging // of Affected
	Drains     bool
	Versions   map[int32]string // of leat, by node
	Transfers  []adminclient.Transfer
	Buckets    bool // a node has a bucket
	LastBackup *properties.Backup
}

func (c *Console) cluster(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	if r.Method == http.MethodPost {
		return c.drain(ctx, w, r, client, s)
	}
	d := clusterData{Now: s, Nodes: s.Nodes}
	d.Alerts = slices.DeleteFunc(c.alerts(s, nil), func(a alert) bool { return a.Link != link("cluster") })
	d.Affected, d.Paging = paginate(r, s.Outage.Topics)
	var wg sync.WaitGroup
	found, errs := make([][]adminclient.Transfer, len(d.Nodes)), make([]error, len(d.Nodes))
	nodeCtx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	for i, n := range d.Nodes {
		errs[i] = n.unreachable
		if errs[i] == nil && !n.Down && n.Drains {
			wg.Go(func() {
				var values map[string]string
				values, errs[i] = adminclient.OwnProperties(nodeCtx, client, n.ID, properties.Transfers)
				if errs[i] == nil {
					found[i], errs[i] = adminclient.TransfersTo(n.ID, values)
				}
			})
		}
	}
	wg.Wait()
	d.Transfers = slices.Concat(found...)
	slices.SortFunc(d.Transfers, func(a, b adminclient.Transfer) int {
		return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.Shard, b.Shard))
	})
	d.Versions = nodeVersions(d.Nodes)
	gaps := slices.Clone(s.Limits) // the other gaps are alerts
	for i, n := range d.Nodes {
		if errs[i] != nil {
			gaps = append(gaps, fmt.Sprintf("The transfers to node %d are unknown: %v", n.ID, errs[i]))
		}
		d.Buckets, d.LastBackup = d.Buckets || n.Remote != nil, adminclient.LaterBackup(d.LastBackup, n.LastBackup)
		d.Drains = d.Drains || n.Drains && len(d.Nodes) > 1
	}
	return c.render(w, r, "cluster", http.StatusOK, page{Title: "Cluster", Section: "cluster", Live: s.refreshSeconds(), Data: &d, Gaps: gaps})
}

// nodeVersions returns the version of each node, or "unknown".
func nodeVersions(nodes []*node) map[int32]string {
	reported := make(map[int32]adminclient.Health)
	for _, n := range nodes {
		if !n.Down && n.HealthErr == nil {
			reported[n.ID] = n.Health
		}
	}
	versions := make(map[int32]string)
	for _, n := range nodes {
		versions[n.ID] = cmp.Or(adminclient.VersionOf(n.ID, reported), "unknown")
	}
	return versions
}

// askNodes sends req to each live node in turn until one responds. The node that req concerns may
// be down.
func askNodes(ctx context.Context, client *kgo.Client, nodes []*node, req kmsg.Request) (resp kmsg.Response, err error) {
	err = errors.New("no node is available")
	for _, n := range nodes {
		if n.Down || n.unreachable != nil {
			continue
		}
		resp, err = client.Broker(int(n.ID)).Request(ctx, req)
		if err == nil || ctx.Err() != nil {
			return resp, err
		}
	}
	return nil, err
}

// drainStates fills in the drain state of nodes. Kafka brokers do not report one.
func drainStates(ctx context.Context, client *kgo.Client, nodes []*node) error {
	ids := make([]int32, len(nodes))
	for i, n := range nodes {
		ids[i] = n.ID
	}
	resp, err := askNodes(ctx, client, nodes, adminclient.DescribeNodesRequest(adminclient.DrainProperties, ids...))
	if err != nil {
		return err
	}
	resources := resp.(*kmsg.DescribeConfigsResponse).Resources
	if len(resources) < len(nodes) {
		err = errIncomplete
	}
	for _, res := range resources {
		// Apache Kafka rejects a request about another broker as invalid.
		if e := kerr.ErrorForCode(res.ErrorCode); !isDenied(e) && !errors.Is(e, kerr.InvalidRequest) {
			err = cmp.Or(err, e)
		}
		at := slices.IndexFunc(nodes, func(n *node) bool { return strconv.Itoa(int(n.ID)) == res.ResourceName })
		if at < 0 || res.ErrorCode != 0 {
			continue
		}
		nodes[at].DrainState = adminclient.ParseDrainState(adminclient.Values(res.Configs))
	}
	return err
}

// drainObstacles returns a sentence if some replicas of a node have nowhere to go.
func (s *snapshot) drainObstacles(drained *node) []string {
	var topics []string
	for _, t := range s.Topics {
		isStuck := func(p *partition) bool {
			isTarget := func(n *node) bool { return !n.Down && !n.Draining && !slices.Contains(p.Replicas(), n.ID) }
			return slices.Contains(p.Replicas(), drained.ID) && !slices.ContainsFunc(s.Nodes, isTarget)
		}
		if slices.ContainsFunc(t.Partitions, isStuck) {
			topics = append(topics, t.Name)
		}
	}
	if len(topics) == 0 {
		return nil
	}
	slices.SortFunc(topics, adminclient.CompareTopics)
	return []string{"No other node can take its replicas of " + abbreviateList(topics) + ". The drain cannot finish until you add a node, or one that is down or draining returns."}
}

// drain starts or cancels the drain of a node.
func (c *Console) drain(ctx context.Context, w http.ResponseWriter, r *http.Request, client *kgo.Client, s *snapshot) error {
	id, err := strconv.ParseInt(r.PostForm.Get("node"), 10, 32)
	at := slices.IndexFunc(s.Nodes, func(n *node) bool { return int64(n.ID) == id })
	if err != nil || at < 0 {
		return invalid("node", "Node %q does not exist.", r.PostForm.Get("node"))
	}
	n := s.Nodes[at]
	if !n.Drains && s.NodesErr != nil {
		return unavailable(s.NodesErr, "The state of node %d is unknown. Nothing was changed.", n.ID)
	}
	if !n.Drains {
		return badRequest("These brokers do not support draining. Only leat nodes do.")
	}
	draining := r.PostForm.Get("action") == "drain"
	if draining && !isConfirmed(r) {
		return c.ask(w, r, "cluster", question{Title: fmt.Sprintf("Drain node %d?", n.ID), Button: "Drain the node", Back: "cluster",
			Effects: append(s.drainObstacles(n), "Its replicas will be copied to the other nodes, and then deleted from this node. Canceling the drain does not move them back.")})
	}
	req := adminclient.SetNodeRequest(n.ID, properties.Draining, draining)
	result, err := askNodes(ctx, client, s.Nodes, req)
	if err != nil || len(result.(*kmsg.IncrementalAlterConfigsResponse).Resources) == 0 {
		return changeError(fmt.Sprintf("Draining node %d", n.ID), cmp.Or(err, errIncomplete), "")
	}
	for _, o := range result.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		text := ""
		if o.ErrorMessage != nil {
			text = *o.ErrorMessage
		}
		if err := changeError(fmt.Sprintf("Draining node %d", n.ID), c.explainDenied(kerr.ErrorForCode(o.ErrorCode), access.OnCluster(kmsg.ACLOperationAlter)), text); err != nil {
			return err
		}
	}
	c.invalidate()
	return redirect(w, r, "cluster")
}
