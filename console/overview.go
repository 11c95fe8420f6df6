package console

import (
	"cmp"
	"net/http"
	"slices"

	"github.com/leatlog/leat/internal/adminclient"
)

// listedMax is how many topics, groups, queues and nodes the overview lists.
const listedMax = 8

// overviewData is the data of the overview page.
type overviewData struct {
	Now     *snapshot
	Alerts  []alert
	Charts  []chart
	Topics  []*topic             // with the most records
	Groups  []*group             // with the highest lag
	Queues  []*adminclient.Queue // with the most dead letters, and then the deepest
	Nodes   []*node              // the first few; nodes that are down appear in Alerts
	Count   int                  // number of non-internal topics
	Records int64
	Bytes   int64
	Rate    float64
	Denied  bool // the user may not read the alerts of the nodes
}

func (c *Console) overview(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	samples := c.samples()
	d := overviewData{Now: s, Alerts: c.alerts(s, samples), Charts: charts(samples, s.At)}
	d.Denied = slices.ContainsFunc(s.Nodes, func(n *node) bool { return isDenied(n.HealthErr) })
	for _, t := range s.Topics {
		if !t.Internal {
			d.Topics = append(d.Topics, t)
			d.Count++
			d.Records, d.Rate = sum(d.Records, t.Records), sum(d.Rate, t.Rate)
		}
		d.Bytes = sum(d.Bytes, t.Bytes)
	}
	slices.SortStableFunc(d.Topics, func(a, b *topic) int { return cmp.Compare(b.Records, a.Records) })
	d.Topics = d.Topics[:min(len(d.Topics), listedMax)]
	d.Groups = slices.Clone(s.Groups)
	slices.SortStableFunc(d.Groups, byLag)
	d.Groups = d.Groups[:min(len(d.Groups), listedMax)]
	d.Queues = slices.SortedStableFunc(slices.Values(s.Queues), func(a, b *adminclient.Queue) int {
		return cmp.Or(cmp.Compare(b.DeadLetters, a.DeadLetters), cmp.Compare(b.Depth, a.Depth))
	})
	d.Queues = d.Queues[:min(len(d.Queues), listedMax)]
	d.Nodes = s.Nodes[:min(len(s.Nodes), listedMax)]
	return c.render(w, r, "overview", http.StatusOK, page{Title: "Overview", Section: "overview", Live: s.refreshSeconds(), Data: &d, Gaps: slices.Concat(s.Limits, s.QueueLimits)})
}
