package raftmeta

import (
	"maps"
	"slices"
)

// deletedMax is the number of deleted topics that an image remembers. It far exceeds the number of
// deletions during one request.
const deletedMax = 1000

// noteDeleted records the ID of a deleted topic in img.deleted.
func (img *Image) noteDeleted(id TopicID) {
	kept := img.deleted[max(0, len(img.deleted)+1-deletedMax):]
	img.deleted = append(slices.Clone(kept), id)
}

// wasDeleted reports whether a topic with the ID was deleted recently. A proposer that got no
// response may retry the CreateTopic, which must not recreate the topic.
func (img *Image) wasDeleted(id TopicID) bool { return slices.Contains(img.deleted, id) }

// Shows reports whether img already reflects a rejected command. A caller that may have proposed
// the command before, without getting a response, uses it to recognize a rejection that was caused
// by its own earlier attempt. It returns false for command kinds that are not rejected when
// repeated.
func Shows(img *Image, cmd Command) bool {
	switch c := cmd.(type) {
	case *CreateTopic:
		return img.TopicByID(c.ID) != nil || img.wasDeleted(c.ID)
	case *DeleteTopic:
		return img.TopicByID(c.ID) == nil
	case *AddPartitions:
		t := img.TopicByID(c.Topic)
		return t != nil && len(t.Partitions) == c.Count+len(c.Shards)
	case *SetTopicConfigs:
		t := img.TopicByID(c.Topic)
		return t != nil && t.Version == c.Version+1 && maps.Equal(t.Configs, c.change(t.Configs))
	case *SetConfigs:
		now := img.Configured(c.Resource)
		return now == nil && len(c.Configs) == 0 || now != nil && maps.Equal(now.Configs, c.Configs)
	}
	return false
}
