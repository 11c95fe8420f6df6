package mirror

import (
	"cmp"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// session is a fetch session with one leader (KIP-227). Requests and responses name only the partitions that have changed.
type session struct {
	id, epoch int32 // epoch is 0 if the next request must name all partitions
	parts     map[*cursor]*sessionPart
	// dials is that of the client when the session began. Later ones do not count, because a restored broker lacks the session.
	dials    int64
	withheld time.Time // since when a quota has made all responses empty, or zero
}

// sessionPart is what the leader knows about one partition.
type sessionPart struct {
	topic *topic
	from  int64
	bytes int32
	epoch int32 // of the last request that wanted the partition
	// bounds is the last response without its records, or nil.
	bounds *kmsg.FetchResponseTopicPartition
}

// request returns a request for chunks, without its limits.
func (s *session) request(chunks []*chunk) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.SessionID, req.SessionEpoch = s.id, s.epoch
	if s.epoch == 0 {
		s.parts = make(map[*cursor]*sessionPart, len(chunks))
	}
	for _, c := range chunks {
		t, bytes, part := c.cursor.route.source, int32(windowMax), s.parts[c.cursor]
		if c.cursor.isOnTrial() || c.cursor.isolated {
			bytes = 1
		}
		if part == nil {
			part = &sessionPart{topic: t}
			s.parts[c.cursor] = part
		}
		part.epoch = s.epoch
		if part.from == c.from && part.bytes == bytes {
			continue
		}
		part.from, part.bytes = c.from, bytes
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != t.name {
			req.Topics = append(req.Topics, kmsg.FetchRequestTopic{Topic: t.name, TopicID: t.wireID})
		}
		p, last := kmsg.NewFetchRequestTopicPartition(), &req.Topics[len(req.Topics)-1]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = c.cursor.Partition, c.from, bytes
		last.Partitions = append(last.Partitions, p)
	}
	for cur, part := range s.parts {
		switch {
		case part.epoch == s.epoch:
		case part.topic.id != cur.route.source.id: // a session cannot have two topics of one name
			s.epoch = 0
			return s.request(chunks)
		default:
			delete(s.parts, cur)
			req.ForgottenTopics = append(req.ForgottenTopics,
				kmsg.FetchRequestForgottenTopic{Topic: part.topic.name, TopicID: part.topic.wireID, Partitions: []int32{cur.Partition}})
		}
	}
	return req
}

// isAtEnd reports whether no partition is known to have further records.
func (s *session) isAtEnd() bool {
	for _, part := range s.parts {
		if part.bounds != nil && part.from < part.bounds.LastStableOffset {
			return false
		}
	}
	return true
}

// advance takes a successful result.
func (s *session) advance(result *fetch) {
	if s.epoch == 0 {
		s.dials = result.dials
	}
	s.id, s.epoch = result.resp.SessionID, max(s.epoch+1, 1)
	if s.id == 0 { // the leader keeps no session
		s.epoch = 0
	}
}

// resolve returns a cursor's part of a response. got is nil if the response omits it, and so is the result if that does
// not mean "unchanged".
func (s *session) resolve(cur *cursor, got *kmsg.FetchResponseTopicPartition) *kmsg.FetchResponseTopicPartition {
	part := s.parts[cur]
	if got != nil {
		part.bounds = &kmsg.FetchResponseTopicPartition{ErrorCode: got.ErrorCode, HighWatermark: got.HighWatermark,
			LastStableOffset: got.LastStableOffset, LogStartOffset: got.LogStartOffset}
	}
	return cmp.Or(got, part.bounds)
}
