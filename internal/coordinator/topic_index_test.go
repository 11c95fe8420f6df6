package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// validIndex checks that the topic index has exactly the references of the state.
func (s *state) validIndex(t require.TestingT) {
	want := newTopicIndex()
	for id, g := range s.groups {
		for _, k := range slices.AppendSeq(slices.Collect(maps.Keys(g.offsets)), maps.Keys(g.pending)) {
			want.add(id, k.Topic)
		}
		for _, m := range g.members {
			want.subscribe(id, m.meta)
			if node, _ := NodeOfMember(m.id); node != 0 {
				want.add(id, nodeKey(node))
			}
		}
	}
	for id, g := range s.shares {
		for _, topic := range g.topics {
			want.add(id, topic.name)
		}
	}
	require.Equal(t, want.topics, s.index.topics)
	require.Len(t, s.index.patterns, len(want.patterns))
	for text, p := range want.patterns {
		require.Equal(t, p.groups, s.index.patterns[text].groups)
	}
}

func TestTopicChangeChecksOnlyItsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		lookups := func(topic string, partitions int32) int {
			synctest.Wait()
			before := w.topics.lookups
			w.topics.set(topic, partitions)
			synctest.Wait()
			return w.topics.lookups - before
		}
		w.topics.set("own", 1)
		w.topics.set("other", 1)
		join := func(group, topic string) {
			_, err := (&client{c: w.c, group: group}).join(t.Context(), topic)
			require.NoError(t, err)
		}
		join("g", "own")
		alone := lookups("own", 2)
		require.Positive(t, alone)

		for i := range 10 {
			join(fmt.Sprint("member", i), "other")
			_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: fmt.Sprint("offsets", i), Epoch: -1, Offsets: []OffsetCommit{{Topic: "other"}}})
			require.NoError(t, err)
		}
		pattern := "x.*"
		_, err := (&client{c: w.c, group: "pattern"}).send(t.Context(), HeartbeatRequest{TopicRegex: &pattern, RebalanceTimeout: minute})
		require.NoError(t, err)
		require.Equal(t, alone, lookups("own", 3))
		require.Zero(t, lookups("new", 1))
		require.Zero(t, lookups("new", 0))
		require.Positive(t, lookups("x1", 1))
	})
}

func TestTopicIndexWakesOnlyForItsTopics(t *testing.T) {
	x := newTopicIndex()
	x.takeStale()
	x.topicChanged("t")
	require.Empty(t, x.wake)

	// Both groups may have looked the topic up before that change.
	x.add("a", "t")
	x.add("b", "t")
	require.Len(t, x.wake, 1)
	groups, all := x.takeStale()
	require.Equal(t, []string{"a", "b"}, groups)
	require.False(t, all)

	x.subscribe("c", &memberValue{regex: "x"})
	for i := range maxChangedTopics + 1 {
		x.topicChanged(fmt.Sprint(i))
	}
	require.Len(t, x.changed, maxChangedTopics)
	_, all = x.takeStale()
	require.True(t, all)
}

func TestNodeChangeChecksOnlyItsGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		checked := make(map[string]bool)
		w := newWorld(t, func(o *Options) {
			o.MemberNode = func(id string) NodeState { checked[id] = true; return NodeState{} }
		})
		defer w.close(t)
		w.topics.set("t", 1)
		ids := []string{NodeMemberID(1, 7), NodeMemberID(2, 7), "client"}
		for i, id := range ids {
			_, err := (&client{c: w.c, group: fmt.Sprint(i), id: id}).join(t.Context(), "t")
			require.NoError(t, err)
		}
		synctest.Wait()
		clear(checked)
		w.c.NodesChanged(2, 3)
		synctest.Wait()
		require.Equal(t, map[string]bool{ids[1]: true}, checked)
	})
}
