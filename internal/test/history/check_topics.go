package history

import (
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// maxReportedChanges is the number of topic changes listed with a call that conflicts with them.
const maxReportedChanges = 4

// checkTopics checks that the changes and lookups of each topic name are linearizable (invariant
// 16). A node's view may lag, but it includes the node's own changes by the time the node responds,
// and it never moves backwards.
func (c *checker) checkTopics() {
	calls := make(map[string][]porcupine.Operation)
	nodes := make(map[string]int)
	for i, o := range c.ops {
		var in topicInput
		var name, node string
		switch a := o.Action.(type) {
		case CreateTopic:
			in, name, node = topicInput{change: true, topic: a.Number}, a.Name, a.Node
		case DeleteTopic:
			in, name, node = topicInput{change: true, topic: None}, a.Name, a.Node
		case LookUp:
			in, name, node = topicInput{topic: o.Result.Offset}, a.Name, a.Node
		default:
			continue
		}
		end := o.End
		switch {
		case o.Outcome == OK && !in.change:
			c.report.LookUps++
		case o.Outcome == Unknown && in.change:
			in.unknown, end = true, Never
		case o.Outcome != OK:
			continue
		}
		if _, ok := nodes[node]; !ok {
			nodes[node] = len(nodes)
		}
		in.op, in.node = i, nodes[node]
		calls[name] = append(calls[name], porcupine.Operation{Input: in, Call: int64(o.Start), Return: int64(end)})
		if in.change && !in.unknown {
			// Other nodes may see the change first. This node must see it by the time it responds.
			in.change, in.response = false, true
			calls[name] = append(calls[name], porcupine.Operation{Input: in, Call: int64(end), Return: int64(end)})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(calls)) {
		switch r, info := porcupine.CheckOperationsVerbose(topicModel, calls[name], c.pieceTime); r {
		case porcupine.Unknown: // no other check covers topics
			c.violated(0, nil, "topic %s: linearizability check of %d calls timed out after %v", name, len(calls[name]), c.pieceTime)
		case porcupine.Illegal:
			at := firstUnplaced(calls[name], info)
			ops := []int{at}
			for _, call := range slices.Backward(calls[name]) {
				if in := call.Input.(topicInput); in.change && c.ops[in.op].Start <= c.ops[at].End && len(ops) <= maxReportedChanges {
					ops = append(ops, in.op)
				}
			}
			c.violated(16, ops, "topic %s: %q conflicts with earlier changes and lookups", name, c.ops[at])
		}
	}
}

// firstUnplaced returns the earliest-ending op that is missing from porcupine's longest partial
// linearization.
func firstUnplaced(calls []porcupine.Operation, info porcupine.LinearizationInfo) int {
	placed := make(map[int]bool)
	for _, orders := range info.PartialLinearizationsOperations() {
		for _, order := range orders {
			if len(order) > len(placed) {
				clear(placed)
				for _, call := range order {
					placed[call.Input.(topicInput).op] = true
				}
			}
		}
	}
	first := porcupine.Operation{Return: int64(Never), Input: calls[0].Input}
	for _, call := range calls {
		if !placed[call.Input.(topicInput).op] && call.Return < first.Return {
			first = call
		}
	}
	return first.Input.(topicInput).op
}

type topicInput struct {
	op       int
	node     int
	change   bool
	response bool  // the response to the change op; if neither this nor change is set, a lookup
	topic    int64 // None if the topic does not exist
	unknown  bool  // the change may have been rejected
}

// topicState holds all incarnations of a topic name, and each node's known position among them.
type topicState struct {
	topics []topicChange
	nodes  map[int]int
}

type topicChange struct {
	topic int64
	op    int
}

func (s topicState) seen(node, at int) topicState {
	s.nodes = maps.Clone(s.nodes)
	s.nodes[node] = at
	return s
}

// topicModel is the porcupine model of a topic name.
var topicModel = porcupine.Model{
	Init: func() any { return topicState{[]topicChange{{None, -1}}, map[int]int{}} },
	Step: func(state, input, _ any) (bool, any) {
		s, in := state.(topicState), input.(topicInput)
		from := s.nodes[in.node]
		switch {
		case in.response:
			at := slices.Index(s.topics, topicChange{in.topic, in.op})
			return at >= 0, s.seen(in.node, max(from, at))
		case !in.change:
			// The earliest match constrains the node's later lookups least.
			at := slices.IndexFunc(s.topics[from:], func(c topicChange) bool { return c.topic == in.topic })
			return at >= 0, s.seen(in.node, from+at)
		case in.topic != None && s.topics[len(s.topics)-1].topic != None: // an existing topic cannot be created again
			return in.unknown, s
		case in.unknown && in.topic == None && s.topics[len(s.topics)-1].topic == None:
			return true, s
		}
		// Deleting a missing topic may succeed: a client that lost the response to its first
		// attempt cannot tell that another client deleted the topic first.
		s.topics = append(slices.Clip(s.topics), topicChange{in.topic, in.op})
		return true, s
	},
	Equal: func(a, b any) bool {
		x, y := a.(topicState), b.(topicState)
		return slices.Equal(x.topics, y.topics) && maps.Equal(x.nodes, y.nodes)
	},
}
