// Package eraseapi describes an erasure to its callers: the program, the other nodes and the CLI.
//
// A caller chooses an id, and polls all nodes with it. The first poll starts the erasure on a node, which then continues
// without the caller. No node coordinates, so each poll may go to another one.
//
// For the CLI, a poll is a tagged field of DescribeProducers. The request names no topics, so a broker without the
// extension responds with neither an error nor the field. The field holds the id, and in the response a [Status] for each node, as JSON.
package eraseapi

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

const (
	tag = 1<<20 + 1
	// IDBytesMax limits the length of an id.
	IDBytesMax = 64
	// PollWait is how long a silent node delays a poll. It must exceed the round trip to a distant node.
	PollWait = 5 * time.Second
	// silenceMax is how long a node may be unreachable. It allows for a restart.
	silenceMax = 30 * time.Second
	// The bounds of the pause between two polls.
	pauseMin, pauseMax = 5 * time.Millisecond, 100 * time.Millisecond
)

// State is how far a node is.
type State string

// The states.
const (
	Running     State = "running"
	Erased      State = "erased"
	Failed      State = "failed"
	Unreachable State = "unreachable"
)

// Progress is the current step of a node.
type Progress struct {
	// Node is 0 for a standalone Log.
	Node  uint64 `json:"node"`
	Step  string `json:"step,omitempty"`
	Done  int    `json:"done,omitempty"`
	Total int    `json:"total,omitempty"`
}

// Status is an erasure on one node.
type Status struct {
	Progress
	State State `json:"state"`
	// Reason explains Failed and Unreachable. Err is the same, if it has not crossed a connection. In the other states,
	// Reason has a line for each [AwaitedJobs] or [Postponed], because version 1 of the dial protocol allows no further field.
	Reason     string       `json:"reason,omitempty"`
	Err        error        `json:"-"`
	Tombstones []Tombstones `json:"tombstones,omitempty"`
}

// Tombstones are those of one partition, which still have their keys.
type Tombstones struct {
	Topic     string    `json:"topic"`
	Partition int32     `json:"partition"`
	Count     int64     `json:"count"`
	Until     time.Time `json:"until"`
}

// Postponed is a topic in which a node has left expired or overwritten values for a later erasure.
type Postponed struct {
	Topic  string `json:"topic"`
	Reason string `json:"reason"`
}

// String returns a line of the Reason of an Erased node.
func (p Postponed) String() string { return p.Topic + ": " + p.Reason }

// AwaitedJobs are the running jobs of a queue whose records have been deleted. An erasure waits until they have ended.
type AwaitedJobs struct {
	Group string
	base.TopicPartition
	Below base.Offset
}

const awaitedJobsFormat = "queue %q runs a job of topic %q partition %d below offset %d"

// String returns a line of the Reason of a Running node.
func (a AwaitedJobs) String() string {
	return fmt.Sprintf(awaitedJobsFormat, a.Group, a.Topic, a.Partition, a.Below)
}

// Awaits reports whether the node waits for a job to end.
func (s *Status) Awaits(group string, tp base.TopicPartition, offset base.Offset) bool {
	for line := range strings.Lines(s.Reason) {
		var a AwaitedJobs
		_, err := fmt.Sscanf(line, awaitedJobsFormat, &a.Group, &a.Topic, &a.Partition, &a.Below)
		if err == nil && a.Group == group && a.TopicPartition == tp && offset < a.Below {
			return true
		}
	}
	return false
}

// Result is what the nodes have left. Each list is in the order of its topics and partitions, or of its nodes.
type Result struct {
	Tombstones []Tombstones
	Postponed  []Postponed
	Failed     []*NodeError
}

// NodeError is the failure of one node.
type NodeError struct {
	Node uint64
	Err  error
}

func (e *NodeError) Error() string {
	if e.Node == 0 {
		return fmt.Sprintf("leat: erasure is incomplete: %v", e.Err)
	}
	return fmt.Sprintf("leat: erasure is incomplete on node %d: %v", e.Node, e.Err)
}

func (e *NodeError) Unwrap() error { return e.Err }

// Poll asks all nodes for the erasure with an id.
type Poll func(ctx context.Context, id string) ([]Status, error)

// Run starts an erasure and waits until every node has ended it or stays unreachable. It calls progress when a node's has
// changed.
func Run(ctx context.Context, poll Poll, progress func(Progress)) (Result, error) {
	id, reported, silent := rand.Text(), make(map[uint64]Progress), make(map[uint64]time.Time)
	var nodes []Status
	for pause, ended := pauseMin, false; ; pause = base.NextDelay(pause, pauseMin, pauseMax) {
		polled, err := poll(ctx, id)
		if err != nil {
			return Result{}, interrupted(nodes, err)
		}
		nodes = polled
		running := false
		for _, n := range nodes {
			if n.State != Unreachable {
				delete(silent, n.Node)
			} else if n.Step = "waiting for the node"; silent[n.Node].IsZero() {
				silent[n.Node] = time.Now()
			}
			running = running || n.State == Running || n.State == Unreachable && time.Since(silent[n.Node]) < silenceMax
			if n.Step != "" && reported[n.Node] != n.Progress {
				reported[n.Node] = n.Progress
				progress(n.Progress)
			}
		}
		// A node that had ended may since have received a replica from one that had not. The second poll shows that.
		if !running && ended {
			return summarize(nodes), nil
		}
		ended = !running
		if running {
			if err := base.Sleep(ctx, base.SystemClock{}, pause); err != nil {
				return Result{}, interrupted(nodes, err)
			}
		}
	}
}

// interrupted adds to err the nodes that had not erased at the last poll.
func interrupted(nodes []Status, err error) error {
	for _, n := range nodes {
		if n.State != Erased && n.Node != 0 {
			err = fmt.Errorf("%w; node %d: %s", err, n.Node, cmp.Or(n.Reason, n.Step))
		} else if n.State != Erased {
			err = fmt.Errorf("%w; %s", err, cmp.Or(n.Reason, n.Step))
		}
	}
	return err
}

func summarize(nodes []Status) (res Result) {
	all := make(map[base.TopicPartition]Tombstones)
	var postponed []string
	for _, n := range nodes {
		for _, t := range n.Tombstones {
			tp := base.TopicPartition{Topic: t.Topic, Partition: t.Partition}
			t.Count = max(t.Count, all[tp].Count)
			if t.Until.Before(all[tp].Until) {
				t.Until = all[tp].Until
			}
			all[tp] = t
		}
		if n.Err == nil {
			n.Err = errors.New(n.Reason)
		}
		if n.State == Unreachable {
			n.Err = fmt.Errorf("node is unreachable; erase again when it has returned, or through a node that reaches it; if it will not return, destroy its disk: %w", n.Err)
		}
		if n.State != Erased {
			res.Failed = append(res.Failed, &NodeError{n.Node, n.Err})
		} else if n.Reason != "" {
			postponed = append(postponed, strings.Split(n.Reason, "\n")...)
		}
	}
	slices.Sort(postponed)
	for _, line := range slices.Compact(postponed) {
		topic, reason, _ := strings.Cut(line, ": ")
		res.Postponed = append(res.Postponed, Postponed{topic, reason})
	}
	res.Tombstones = slices.SortedFunc(maps.Values(all), func(a, b Tombstones) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return res
}

// Request returns the Kafka request that polls the erasure with an id.
func Request(id string) kmsg.Request {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.UnknownTags.Set(tag, []byte(id))
	return req
}

// Field returns the id or the encoded statuses among the tagged fields of a request or response.
func Field(tags *kmsg.Tags) (field []byte, ok bool) {
	tags.Each(func(n uint32, b []byte) {
		if n == tag {
			field, ok = b, true
		}
	})
	return field, ok
}

// Response returns the Kafka response that carries the statuses.
func Response(nodes []Status) (kmsg.Response, error) {
	b, err := json.Marshal(nodes)
	resp := kmsg.NewPtrDescribeProducersResponse()
	resp.UnknownTags.Set(tag, b)
	return resp, err
}
