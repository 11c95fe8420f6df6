package raftmeta

import (
	"bytes"
	"errors"
	"testing"
)

// TestCreationAfterDeletion retries a CreateTopic that got no response. A topic that was deleted in
// between must stay deleted, including on a node that starts from a Raft snapshot.
func TestCreationAfterDeletion(t *testing.T) {
	t.Parallel()
	c := atVersion(t, MetadataV3)
	create := func(id byte) Command {
		cmd, err := PlanCreateTopic(c.img(), CreateTopicRequest{Name: "orders", ID: TopicID{id}, Partitions: 1, ReplicationFactor: 1})
		if err != nil {
			t.Fatal(err)
		}
		return cmd
	}
	first := create(1)
	c.must(first)
	c.must(&DeleteTopic{ID: TopicID{1}})

	m := NewMachine()
	if err := m.Restore(bytes.NewReader(c.snapshot())); err != nil {
		t.Fatal(err)
	}
	c.m = m
	if again := c.apply(first); !errors.Is(again.Err(), UnknownTopic) || !Shows(c.img(), first) || c.img().Topic("orders") != nil {
		t.Fatalf("the creation that came again: %v, and there is %v", again.Err(), c.img().Topic("orders"))
	}
	c.must(create(2)) // a different topic with the same name

	img := *c.img()
	for i := range deletedMax + 10 {
		img.noteDeleted(TopicID{3, byte(i), byte(i >> 8)})
	}
	if n := len(img.deleted); n != deletedMax || img.wasDeleted(TopicID{1}) || !c.img().wasDeleted(TopicID{1}) {
		t.Fatalf("%d deleted topics are remembered", n)
	}
}
