package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	groupMembers  = 2                // processes per group
	commitTimeout = 30 * time.Second // timeout for a group to commit the last records
)

// group consumes a client's failover records, using the same client.
type group struct {
	client   *client
	scenario string
	name     string

	mu     sync.Mutex
	events []event
}

// event reports that a member read the record at an offset, or committed the offset as the next to
// read.
type event struct {
	member    int
	partition int32
	offset    int64
	committed bool
}

// run consumes until the client has sent all records, and returns the verdict on what was read.
func (g *group) run(ctx context.Context, w *workspace, verbose bool, env []string, out *outage, sent <-chan struct{}) result {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	began := time.Now()
	env = append(env, "FAILOVER_GROUP="+g.name)
	var members sync.WaitGroup
	var first sync.Once
	var r result // result of the first member to exit
	for m := range groupMembers {
		members.Go(func() {
			t := &task{client: g.client, scenarios: []string{g.scenario}, env: env,
				onEvent: func(e event) { e.member = m; g.add(e); out.recordProgress(g.name) }}
			of := t.run(ctx, w, verbose)
			first.Do(func() { r = of[0] })
			stop()
		})
	}
	ends, err := g.awaitEnds(ctx, out.admin, sent)
	exitedEarly := ctx.Err() != nil // a member exits by itself only on failure
	stop()
	members.Wait()
	outageErr := out.finish(g.name)
	if exitedEarly {
		return r
	}
	r.outcome, r.took = passed, time.Since(began).Truncate(time.Millisecond)
	reread := 0
	if err == nil {
		reread, err = checkRead(g.events, ends)
	}
	if err == nil {
		err = outageErr
	}
	r.note = fmt.Sprintf("%d records reread", reread)
	if err != nil {
		r.outcome, r.note = failed, err.Error()
	}
	return r
}

func (g *group) add(e event) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.events = append(g.events, e)
}

// awaitEnds waits until all records are sent and the group has committed them, and returns the end
// offsets.
func (g *group) awaitEnds(ctx context.Context, admin *kadm.Client, sent <-chan struct{}) (map[int32]int64, error) {
	select {
	case <-sent:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return awaitCommitted(ctx, admin, g.name, g.client.failoverTopic())
}

// shortenSession lets a group's KIP-848 members expire within commitTimeout. Unlike classic members,
// they cannot choose their session timeout.
func shortenSession(ctx context.Context, cl *kgo.Client, group string) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "consumer.session.timeout.ms", Value: new("10000")}}}}
	resp, err := req.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("setting the session timeout of group %s: %w", group, err)
	}
	return nil
}

// awaitCommitted waits until a group has committed a topic's end offsets, and returns them.
func awaitCommitted(ctx context.Context, admin *kadm.Client, group, topic string) (map[int32]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	for {
		ends, err := committedEnds(ctx, admin, group, topic)
		if err == nil {
			return ends, nil
		}
		select {
		case <-time.After(100 * time.Millisecond): // commits have no notification, so poll
		case <-ctx.Done():
			return nil, err
		}
	}
}

// committedEnds returns a topic's end offsets, or an error if the group's committed offsets differ
// from them.
func committedEnds(ctx context.Context, admin *kadm.Client, group, topic string) (map[int32]int64, error) {
	listed, err := admin.ListEndOffsets(ctx, topic)
	if err == nil {
		err = listed.Error()
	}
	if err != nil {
		return nil, err
	}
	committed, err := admin.FetchOffsets(ctx, group)
	if err != nil {
		return nil, err
	}
	ends := make(map[int32]int64)
	for p, o := range listed[topic] {
		ends[p] = o.Offset
		if at, _ := committed.Lookup(topic, p); at.At != o.Offset {
			return nil, fmt.Errorf("partition %d: committed offset is %d, but end offset is %d", p, at.At, o.Offset)
		}
	}
	return ends, nil
}

// checkRead checks that a group read each partition in order to its end. A member that starts or
// restarts on a partition may reread records, but none below an acknowledged commit. It returns the
// number of records reread.
func checkRead(events []event, ends map[int32]int64) (reread int, err error) {
	type position struct {
		member    int
		partition int32
	}
	next := make(map[position]int64)                        // each member's next expected offset
	read, committed := map[int32]int64{}, map[int32]int64{} // by partition
	for _, e := range events {
		at := position{e.member, e.partition}
		expected, reads := next[at]
		switch {
		case e.committed:
			committed[e.partition] = e.offset
			continue
		case e.offset > read[e.partition]:
			return reread, fmt.Errorf("partition %d: offset %d was read after %d", e.partition, e.offset, read[e.partition]-1)
		case !(reads && e.offset == expected) && e.offset < committed[e.partition]:
			return reread, fmt.Errorf("partition %d: offset %d was read when %d was committed", e.partition, e.offset, committed[e.partition])
		case e.offset < read[e.partition]:
			reread++
		}
		next[at] = e.offset + 1
		read[e.partition] = max(read[e.partition], e.offset+1)
	}
	for p, end := range ends {
		if read[p] != end {
			return reread, fmt.Errorf("partition %d was read up to offset %d, and its end is %d", p, read[p], end)
		}
	}
	return reread, nil
}
