package torture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/history"
)

// node returns the name of a node incarnation.
func (r *torture) node(l *leat.Log) string {
	if l == r.dialed.Load() {
		return "the dialed Log"
	}
	id := 1
	for id < r.c.Len() && r.c.Node(id) != l {
		id++
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.logs[l] == "" {
		r.logs[l] = fmt.Sprintf("%s, life %d", simcluster.HostName(id), len(r.logs)+1)
	}
	return r.logs[l]
}

// watermarks queries a node for each partition's high watermark.
func (r *torture) watermarks(l *leat.Log, _ *rand.Rand) {
	ctx, cancel := context.WithTimeout(r.ctx, callTimeout)
	defer cancel()
	node := r.node(l)
	for p := range r.partitions.Load() {
		ask := history.Op{Client: "watcher", Action: history.HighWatermark{Partition: partition(p), Node: node}, Start: r.h.Since(), Outcome: history.OK}
		info, err := info(ctx, l, partition(p))
		if ask.End = r.h.Since(); err != nil || r.c.Killed(l) {
			return
		}
		ask.Result.Offset = int64(info.HighWatermark)
		r.h.Add(ask)
	}
}

const (
	// lostChangesMax is the number of changes with an unknown outcome after which a new topic name
	// is used. Each such change may take effect at any time, and the checker must try every order.
	// nameUsesMax limits the total uses of one name.
	lostChangesMax = 2
	nameUsesMax    = 500
	// numberBytes plus a topic's number is the topic's RetentionBytes, which identifies it on every
	// node.
	numberBytes = 1 << 30
)

// topicChurn concurrently creates, deletes and looks up topics with the same name on several nodes.
type topicChurn struct {
	r *torture

	mu     sync.Mutex
	name   int
	uses   int   // uses of the current name
	lost   int   // changes to the current name with an unknown outcome
	number int64 // number of the last topic
}

// next returns the current name and a number for a new topic.
func (n *topicChurn) next() (name string, number int64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.uses++; n.uses > nameUsesMax || n.lost >= lostChangesMax {
		n.name, n.uses, n.lost = n.name+1, 1, 0
	}
	n.number++
	return fmt.Sprint("named", n.name), n.number
}

// use looks up the topic, and sometimes creates or deletes it.
func (n *topicChurn) use(l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(n.r.ctx, callTimeout)
	defer cancel()
	name, number := n.next()
	node := n.r.node(l)

	look := history.Op{Client: "namer", Action: history.LookUp{Name: name, Node: node}, Start: n.r.h.Since(), Outcome: history.OK}
	t, err := l.Topic(ctx, name)
	look.End = n.r.h.Since()
	switch {
	case n.r.c.Killed(l):
		return
	case err == nil:
		look.Result.Offset = t.Config().RetentionBytes - numberBytes
	case errors.Is(err, leat.ErrUnknownTopic):
		look.Result.Offset = history.None
	default:
		return
	}
	n.r.h.Add(look)
	if rng.IntN(4) > 0 {
		return
	}
	var call history.Call
	if err == nil {
		call = n.r.h.Begin("namer", history.DeleteTopic{Name: name, Node: node})
		err = l.DeleteTopic(ctx, name)
	} else {
		call = n.r.h.Begin("namer", history.CreateTopic{Name: name, Number: number, Node: node})
		_, err = l.CreateTopic(ctx, name, leat.TopicConfig{Partitions: 1, RetentionBytes: numberBytes + number})
	}
	n.r.ended(l, call, err)
	if n.r.errOrKilled(l, err) != nil {
		n.mu.Lock()
		n.lost++ // may count a change to the previous name, which is harmless
		n.mu.Unlock()
	}
}

const (
	// stateTopic is a table with stateKeys keys.
	stateTopic = "state"
	stateKeys  = 20
)

// writeState writes new values for a few keys.
func (r *torture) writeState(l *leat.Log, rng *rand.Rand) {
	p, err := l.NewProducer(leat.WithDeliveryTimeout(deliveryTimeout))
	if err != nil {
		return
	}
	defer p.Close()
	name := r.incarnationName("state-producer")
	for i := range int64(1 + rng.IntN(10)) {
		key := fmt.Sprint("key", rng.IntN(stateKeys))
		value := fmt.Sprintf("%s/%s/%d", name, key, i)
		call := r.h.Begin(name, history.Send{Partition: history.Partition{Topic: stateTopic}, Producer: name, Sequence: i, Key: key, Values: []string{value}, Idempotent: true})
		got, err := p.ProduceSync(r.ctx, leat.Record{Topic: stateTopic, Key: []byte(key), Value: []byte(value)})
		if err = r.errOrKilled(l, err); err != nil {
			call.Unknown(err)
			return
		}
		call.OK(history.Result{Offset: int64(got[0].Offset)})
	}
}

// compareRows compares a Log's table with the last value of each key.
func (r *torture) compareRows(ctx context.Context, of string, l *leat.Log, want map[string]string) {
	table, err := l.Table(ctx, stateTopic)
	if err != nil {
		r.t.Errorf("table %s of %s: %v", stateTopic, of, err)
		return
	}
	rows := make(map[string]string)
	for row, err := range table.Scan(ctx, leat.KeyRange{}) {
		if err != nil {
			r.t.Errorf("table %s of %s: %v", stateTopic, of, err)
			return
		}
		rows[string(row.Key)] = string(row.Value)
	}
	if !maps.Equal(rows, want) {
		r.t.Errorf("table %s of %s has the rows %v, and the last values are %v", stateTopic, of, rows, want)
	}
}
