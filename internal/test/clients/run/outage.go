package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// downTime is how long a killed node stays down.
const downTime = 3 * time.Second

// outage kills and restarts a cluster node while clients produce and groups consume. It identifies
// these participants by topic name and group name, respectively.
type outage struct {
	target  *target
	admin   *kadm.Client
	clients map[string]*client   // by topic
	groups  map[*client][]*group // groups coordinated by the victim
	victim  *node
	out     io.Writer
	started chan struct{} // closed when all participants are active; producers wait for it
	killed  chan struct{} // closed when the node has been killed or the attempt has failed

	mu       sync.Mutex
	changed  sync.Cond       // signaled when reports changes
	reports  map[string]int  // progress report count of each active participant
	affected map[string]bool // participants that were active and depended on the victim
}

// newOutage picks the node that most clients depend on, and chooses group names that it
// coordinates.
func newOutage(ctx context.Context, t *target, selected []*client, out io.Writer) (*outage, error) {
	cl, err := newClient(t.bootstrap())
	if err != nil {
		return nil, err
	}
	o := &outage{target: t, admin: kadm.NewClient(cl), clients: make(map[string]*client), groups: make(map[*client][]*group),
		out: out, started: make(chan struct{}), killed: make(chan struct{}), reports: make(map[string]int), affected: make(map[string]bool)}
	o.changed.L = &o.mu
	if err := o.prepare(ctx, cl, selected); err != nil {
		o.admin.Close()
		return nil, err
	}
	return o, nil
}

func (o *outage) prepare(ctx context.Context, cl *kgo.Client, selected []*client) error {
	for _, c := range selected {
		if c.failover {
			o.clients[c.failoverTopic()] = c
			o.reports[c.failoverTopic()] = 0
		}
	}
	// Settle leadership first, as leaders of new topics, including the offsets topic, may still
	// move.
	if err := o.admin.FindGroupCoordinators(ctx, "any").Error(); err != nil {
		return err
	}
	if _, err := o.admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, nil); err != nil {
		return err
	}
	dependencies, err := o.dependencies(ctx)
	if err != nil {
		return err
	}
	count := make(map[int32]int)
	for _, nodes := range dependencies {
		for _, id := range nodes {
			count[id]++
		}
	}
	o.victim = slices.MaxFunc(o.target.nodes, func(a, b *node) int { return count[a.id] - count[b.id] })
	for _, c := range o.clients {
		for _, scenario := range c.groups {
			name, err := o.nameGroup(ctx, c.name+"-"+scenario)
			if err == nil && c.skipsLeave {
				err = shortenSession(ctx, cl, name)
			}
			if err != nil {
				return err
			}
			o.groups[c] = append(o.groups[c], &group{client: c, scenario: scenario, name: name})
			o.reports[name] = 0
		}
	}
	return nil
}

// dependencies returns the nodes that each active participant depends on: the partition leaders for a
// producer, and the coordinator for a group.
func (o *outage) dependencies(ctx context.Context) (map[string][]int32, error) {
	var topics, groups []string
	o.mu.Lock()
	for name := range o.reports {
		if o.clients[name] != nil {
			topics = append(topics, name)
		} else {
			groups = append(groups, name)
		}
	}
	o.mu.Unlock()
	dependencies := make(map[string][]int32)
	found, err := o.admin.ListTopics(ctx, topics...)
	if err == nil {
		err = found.Error()
	}
	if err != nil {
		return nil, err
	}
	for _, name := range topics {
		for p, partition := range found[name].Partitions {
			if len(o.clients[name].sentInFailover(int(p), 1)) > 0 && !slices.Contains(dependencies[name], partition.Leader) {
				dependencies[name] = append(dependencies[name], partition.Leader)
			}
		}
	}
	coordinators := o.admin.FindGroupCoordinators(ctx, groups...)
	for _, name := range groups {
		dependencies[name] = []int32{coordinators[name].NodeID}
	}
	return dependencies, coordinators.Error()
}

// nameGroup returns the name of a group whose coordinator is the victim.
func (o *outage) nameGroup(ctx context.Context, prefix string) (string, error) {
	names := make([]string, 64)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", prefix, i)
	}
	coordinators := o.admin.FindGroupCoordinators(ctx, names...)
	if err := coordinators.Error(); err != nil {
		return "", err
	}
	i := slices.IndexFunc(names, func(name string) bool { return coordinators[name].NodeID == o.victim.id })
	if i < 0 {
		return "", fmt.Errorf("node %d coordinates none of the groups %s to %s", o.victim.id, names[0], names[len(names)-1])
	}
	return names[i], nil
}

// recordProgress records a participant's progress report.
func (o *outage) recordProgress(name string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.reports[name]++
	o.changed.Broadcast()
}

// finish marks a participant as finished. It waits for the node to be killed, and returns an error if
// the kill did not affect the participant.
func (o *outage) finish(name string) error {
	o.mu.Lock()
	delete(o.reports, name)
	o.changed.Broadcast()
	o.mu.Unlock()
	<-o.killed
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.affected[name] {
		return fmt.Errorf("node %d was killed while %s did not depend on it", o.victim.id, name)
	}
	return nil
}

// await waits until every active participant has made the given number of reports.
func (o *outage) await(reports int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.missingLocked(reports) {
		o.changed.Wait()
	}
}

func (o *outage) missingLocked(reports int) bool {
	for _, n := range o.reports {
		if n < reports {
			return true
		}
	}
	return false
}

// run kills and restarts the victim, and returns when it is ready again.
func (o *outage) run(ctx context.Context) error {
	err := o.kill(ctx)
	close(o.killed)
	if err != nil {
		return err
	}
	select {
	case <-time.After(downTime):
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := o.victim.start(); err != nil {
		return err
	}
	began := time.Now()
	if err := o.victim.ready(); err != nil {
		return err
	}
	fmt.Fprintf(o.out, "== node %d restarted after %.1f s\n", o.victim.id, time.Since(began).Seconds())
	return nil
}

// kill kills the victim once all participants are active, and records which of them depended on it.
func (o *outage) kill(ctx context.Context) error {
	o.await(1)
	close(o.started)
	o.await(2)
	dependencies, err := o.dependencies(ctx)
	if err != nil {
		return err
	}
	o.mu.Lock()
	for name, nodes := range dependencies {
		if slices.Contains(nodes, o.victim.id) {
			o.affected[name] = true
		}
	}
	o.mu.Unlock()
	fmt.Fprintf(o.out, "== killing node %d, which %d of %d clients and groups depend on\n", o.victim.id, len(o.affected), len(dependencies))
	return o.victim.kill()
}
