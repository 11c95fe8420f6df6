package admin

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/raftmeta"
)

const (
	// forecastShare keeps the cost of copying the metadata proportional to the work: there must be one pending
	// command for this many partitions. Fewer cannot upset the balance.
	forecastShare = 1024
	// forecastPlans is the number of plans after which a forecast is replaced, because it misses other changes.
	forecastPlans = 256
)

// placer commits this node's commands that add partitions. They are proposed concurrently, but each is planned on a
// forecast of the metadata that includes the pending ones. Otherwise all would choose the same shards.
//
// A forecast affects only the balance: every command is validated when it is applied.
type placer struct {
	core *core.Core
	// planning has capacity 1. It is held while a command is planned, and until it is committed if it creates shards,
	// since the next commands may use them.
	planning chan struct{}

	mu       sync.Mutex
	pending  []raftmeta.Command
	forecast *raftmeta.Machine // nil until needed
	plans    int               // on forecast
}

type planFunc = func(*raftmeta.Image) (raftmeta.Command, error)

// commit is Core.ChangeTopics, but does not wait for the other nodes.
func (p *placer) commit(ctx context.Context, plan planFunc) error {
	ctx, cancel := context.WithTimeout(ctx, core.MetadataTimeout)
	defer cancel()
	img, err := p.propose(ctx, plan)
	if img != nil {
		p.core.AdoptTopics(img)
	}
	return err
}

func (p *placer) propose(ctx context.Context, plan planFunc) (*raftmeta.Image, error) {
	select {
	case p.planning <- struct{}{}:
	case <-ctx.Done():
		return nil, p.core.OrClosed(context.Cause(ctx))
	}
	endPlanning := sync.OnceFunc(func() { <-p.planning })
	defer endPlanning()
	cmd, attempts := p.begin(plan), 0
	defer p.end(cmd)
	if !createsShards(cmd) {
		endPlanning()
	}
	_, img, err := p.core.CommitMetadata(ctx, func(img *raftmeta.Image) (raftmeta.Command, error) {
		attempts++
		if attempts == 1 && cmd != nil {
			return cmd, nil
		}
		return plan(img)
	})
	return img, err
}

// begin plans a pending command. It returns nil after an error, which only the real metadata can confirm.
func (p *placer) begin(plan planFunc) raftmeta.Command {
	p.mu.Lock()
	defer p.mu.Unlock()
	cmd, err := plan(p.core.ForPlanning(p.imageLocked()))
	if err != nil {
		return nil
	}
	p.pending = append(p.pending, cmd)
	p.plans++
	if p.forecast != nil {
		assume(p.forecast, cmd)
	}
	return cmd
}

func (p *placer) end(cmd raftmeta.Command) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pending = slices.DeleteFunc(p.pending, func(c raftmeta.Command) bool { return c == cmd })
	if len(p.pending) == 0 || p.plans >= forecastPlans || createsShards(cmd) {
		p.forecast = nil
	}
}

// imageLocked returns the forecast, or the real metadata if none is needed.
func (p *placer) imageLocked() *raftmeta.Image {
	if p.forecast != nil {
		return p.forecast.Image()
	}
	img, partitions := p.core.Machine.Image(), 0
	for s := range img.Shards() {
		partitions += s.Partitions
	}
	if len(p.pending)*forecastShare <= partitions {
		return img
	}
	var state bytes.Buffer
	m := raftmeta.NewMachine()
	if p.core.Machine.Snapshot(&state) != nil || m.Restore(&state) != nil {
		return img // the machine has halted, which the commit reports
	}
	for _, cmd := range p.pending {
		assume(m, cmd)
	}
	p.forecast, p.plans = m, 0
	return m.Image()
}

// assume applies a command to a forecast, which rejects it if it has the change already.
func assume(forecast *raftmeta.Machine, cmd raftmeta.Command) {
	forecast.ApplyCommand(forecast.Image().Index()+1, raftmeta.EncodeCommand(cmd))
}

func createsShards(cmd raftmeta.Command) bool {
	switch cmd := cmd.(type) {
	case *raftmeta.CreateTopic:
		return len(cmd.NewShards) > 0
	case *raftmeta.AddPartitions:
		return len(cmd.NewShards) > 0
	}
	return false
}
