package wire

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrTooLong means that a message cannot be encoded.
var ErrTooLong = errors.New("a string is longer than 32767 bytes")

// Append appends the body of a request or response to dst, which must not be nil. After an error it returns dst.
func Append(dst []byte, message interface{ AppendTo([]byte) []byte }) ([]byte, error) {
	if configs, ok := message.(*kmsg.DescribeConfigsResponse); ok && configs.IsFlexible() {
		return appendConfigs(dst, configs), nil
	}
	if encoded := message.AppendTo(dst); encoded != nil {
		return encoded, nil
	}
	return dst, ErrTooLong
}

// appendConfigs encodes version 4 like kmsg, which however refuses long strings. Some of leat's own properties need them, such
// as the shards of a topic with 20,000 partitions.
func appendConfigs(b []byte, resp *kmsg.DescribeConfigsResponse) []byte {
	text := func(s *string) {
		if s == nil {
			b = append(b, 0)
		} else {
			b = append(kbin.AppendUvarint(b, uint32(len(*s)+1)), *s...)
		}
	}
	tags := func(t *kmsg.Tags) { b = t.AppendEach(kbin.AppendUvarint(b, uint32(t.Len()))) }
	b = kbin.AppendCompactArrayLen(kbin.AppendInt32(b, resp.ThrottleMillis), len(resp.Resources))
	for _, r := range resp.Resources {
		b = kbin.AppendInt16(b, r.ErrorCode)
		text(r.ErrorMessage)
		b = append(b, byte(r.ResourceType))
		text(&r.ResourceName)
		b = kbin.AppendCompactArrayLen(b, len(r.Configs))
		for _, c := range r.Configs {
			text(&c.Name)
			text(c.Value)
			b = kbin.AppendBool(append(kbin.AppendBool(b, c.ReadOnly), byte(c.Source)), c.IsSensitive)
			b = kbin.AppendCompactArrayLen(b, len(c.ConfigSynonyms))
			for _, s := range c.ConfigSynonyms {
				text(&s.Name)
				text(s.Value)
				b = append(b, byte(s.Source))
				tags(&s.UnknownTags)
			}
			b = append(b, byte(c.ConfigType))
			text(c.Documentation)
			tags(&c.UnknownTags)
		}
		tags(&r.UnknownTags)
	}
	tags(&resp.UnknownTags)
	return b
}
