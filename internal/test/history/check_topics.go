package history

import (
	"maps"
	"slices"

	"github.com/anishathalye/porcupine"
)

// toldChanges is how many changes of a name are told with a call that does not fit them.
const toldChanges = 4

// checkTopics puts the changes of each name of a topic, and what nodes knew of it, in an
// order that fits their times (invariant 16). A node may be behind with what was changed. Its
// own changes it knows when it answers, and it never goes back.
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
			// Others may know of the change before this node does, which has to when it answers.
			in.change, in.answer = false, true
			calls[name] = append(calls[name], porcupine.Operation{Input: in, Call: int64(end), Return: int64(end)})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(calls)) {
		switch r, info := porcupine.CheckOperationsVerbose(topicModel, calls[name], c.pieceTime); r {
		case porcupine.Unknown: // nothing else looks at topics
			c.violated(0, nil, "topic %s: its %d calls could not be put in order in %v", name, len(calls[name]), c.pieceTime)
		case porcupine.Illegal:
			at := firstLeft(calls[name], info)
			ops := []int{at}
			for _, call := range slices.Backward(calls[name]) {
				if in := call.Input.(topicInput); in.change && c.ops[in.op].Start <= c.ops[at].End && len(ops) <= toldChanges {
					ops = append(ops, in.op)
				}
			}
			c.violated(16, ops, "topic %s: %q does not fit what was changed and known before", name, c.ops[at])
		}
	}
}

// firstLeft returns the op that ended first of those that the longest order which porcupine
// found has no place for.
func firstLeft(calls []porcupine.Operation, info porcupine.LinearizationInfo) int {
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
	op      int
	node    int
	change  bool
	answer  bool  // the node knows the change that op is; else, without change, it is a look
	topic   int64 // None: there is none
	unknown bool  // the change may have been refused
}

// topicState is all that a name has stood for, and how far in it each node is known to be.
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

// topicModel is the name of a topic as porcupine knows it.
var topicModel = porcupine.Model{
	Init: func() any { return topicState{[]topicChange{{None, -1}}, map[int]int{}} },
	Step: func(state, input, _ any) (bool, any) {
		s, in := state.(topicState), input.(topicInput)
		from := s.nodes[in.node]
		switch {
		case in.answer:
			at := slices.Index(s.topics, topicChange{in.topic, in.op})
			return at >= 0, s.seen(in.node, max(from, at))
		case !in.change:
			// The first that fits leaves most to what the node shows later.
			at := slices.IndexFunc(s.topics[from:], func(c topicChange) bool { return c.topic == in.topic })
			return at >= 0, s.seen(in.node, from+at)
		case in.topic != None && s.topics[len(s.topics)-1].topic != None: // a name that is taken is not given again
			return in.unknown, s
		case in.unknown && in.topic == None && s.topics[len(s.topics)-1].topic == None:
			return true, s
		}
		// One that is free may be freed: who lost the answer to his first attempt cannot tell that
		// another was quicker.
		s.topics = append(slices.Clip(s.topics), topicChange{in.topic, in.op})
		return true, s
	},
	Equal: func(a, b any) bool {
		x, y := a.(topicState), b.(topicState)
		return slices.Equal(x.topics, y.topics) && maps.Equal(x.nodes, y.nodes)
	},
}
