package wire

import (
	"encoding/json"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// hiddenTag is a tagged field of Metadata that only leat uses. It is empty in a request for all topics,
// and HiddenPartitions as JSON in the response.
const hiddenTag = 1 << 20

// HiddenPartitions counts the partitions of the topics that a client may not describe.
type HiddenPartitions struct {
	Partitions      int `json:"partitions"`
	UnderReplicated int `json:"under_replicated"`
	WithoutLeader   int `json:"without_leader"`
}

// omitsTag is a tagged field of a group in OffsetFetch that only leat uses. It is empty.
const omitsTag = 1 << 20

// SetOmits adds the field. In a request it asks whether the ACLs hide some of the group's offsets, and in a response it says so.
func SetOmits(group *kmsg.Tags) { group.Set(omitsTag, nil) }

// Omits reports whether a group has the field.
func Omits(group *kmsg.Tags) bool {
	_, ok := unknownTag(group, omitsTag)
	return ok
}

// AskHidden adds the field of HiddenPartitions to a request.
func AskHidden(req *kmsg.MetadataRequest) { req.UnknownTags.Set(hiddenTag, nil) }

// AsksHidden reports whether a request has the field.
func AsksHidden(req *kmsg.MetadataRequest) bool {
	_, ok := unknownTag(&req.UnknownTags, hiddenTag)
	return ok
}

// SetHidden adds the field to a response.
func SetHidden(resp *kmsg.MetadataResponse, h HiddenPartitions) {
	b, _ := json.Marshal(h) // this type cannot fail
	resp.UnknownTags.Set(hiddenTag, b)
}

// Hidden returns the field of a response, or nil if it is missing or malformed.
func Hidden(resp *kmsg.MetadataResponse) *HiddenPartitions {
	var h HiddenPartitions
	if b, _ := unknownTag(&resp.UnknownTags, hiddenTag); json.Unmarshal(b, &h) != nil {
		return nil
	}
	return &h
}
