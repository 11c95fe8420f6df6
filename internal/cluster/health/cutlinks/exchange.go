package cutlinks

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/cluster/rpc"
)

// message is the request and the response of a probe, rpc.KindReach.
type message struct {
	From base.NodeID `json:"from"`
	// Cut lists the nodes to which the sender has found its link cut.
	Cut []base.NodeID `json:"cut,omitempty"`
	// Working lists the nodes of Cut whose links were not bad in their latest sample.
	Working []base.NodeID `json:"slow,omitempty"`
	// Relay asks the receiver to probe that node, and to return an error if it is silent.
	Relay base.NodeID `json:"relay,omitempty"`
	// Saturated lists the nodes whose frames arrive slowly at the sender. The response to a Relay has the list of that node.
	Saturated []base.NodeID `json:"saturated,omitempty"`
}

// reportIntervals is for how many intervals a peer's findings count, unless it replaces them.
const reportIntervals = 7

// report is a peer's latest message.
type report struct {
	message
	expires time.Time
}

// Cuts returns the links that this node or a peer has found cut, in ascending order.
func (p *Prober) Cuts() eligibility.Cuts {
	findings := []message{p.ownFindings()}
	p.mu.Lock()
	for _, r := range p.reports {
		findings = append(findings, r.message)
	}
	p.mu.Unlock()

	// Usually both ends report a link. It is failing if either of them says so.
	failing := make(map[[2]base.NodeID]bool)
	for _, m := range findings {
		for _, to := range m.Cut {
			ends := [2]base.NodeID{min(m.From, to), max(m.From, to)}
			failing[ends] = failing[ends] || !slices.Contains(m.Working, to)
		}
	}
	var cuts eligibility.Cuts
	for ends, fails := range failing {
		cuts = append(cuts, eligibility.Cut{A: ends[0], B: ends[1], Failing: fails})
	}
	slices.SortFunc(cuts, func(x, y eligibility.Cut) int { return cmp.Or(cmp.Compare(x.A, y.A), cmp.Compare(x.B, y.B)) })
	return cuts
}

// ownFindings returns a message with the links that this node has found cut.
func (p *Prober) ownFindings() message {
	p.mu.Lock()
	defer p.mu.Unlock()
	own, now := message{From: p.core.Self}, time.Now()
	for _, l := range p.links {
		if !l.score.isCut(now) {
			continue
		}
		own.Cut = append(own.Cut, l.peer)
		if !l.failing {
			own.Working = append(own.Working, l.peer)
		}
	}
	return own
}

// ask exchanges findings with a node. If relay is not 0, the node first probes that one.
func (p *Prober) ask(ctx context.Context, node, relay base.NodeID, timeout time.Duration) (message, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := p.ownFindings()
	req.Relay = relay
	resp, err := rpc.Ask[message](ctx, p.core.Transport, p.core.RaftAddr(node), rpc.KindReach, req)
	if err == nil {
		p.learn(resp)
	}
	return resp, err
}

func (p *Prober) serve(ctx context.Context, req message) (message, error) {
	p.learn(req)
	resp := p.ownFindings()
	if req.Relay != 0 {
		relayed, err := p.ask(ctx, req.Relay, 0, probeTimeout)
		resp.Saturated = relayed.Saturated
		return resp, err
	}
	for b := range p.core.Machine.Image().Brokers() {
		if p.core.Traffic.Saturated(b.ID) {
			resp.Saturated = append(resp.Saturated, b.ID)
		}
	}
	return resp, nil
}

// learn replaces a peer's findings.
func (p *Prober) learn(m message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(m.Cut) == 0 {
		delete(p.reports, m.From)
		return
	}
	p.reports[m.From] = report{m, time.Now().Add(reportIntervals * p.interval)}
}
