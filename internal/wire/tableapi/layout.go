package tableapi

import "github.com/twmb/franz-go/pkg/kmsg"

// Layout describes the records of a topic, which need not be a table. A broker omits the fields that it does not know.
type Layout struct {
	KeyShape   string // the property leat.key.shape
	ValueShape string // the property leat.value.shape
	// Placed reports that the topic is a table whose records are in the partitions that recordbatch.KeyPartition returns.
	Placed bool
	// Aggregate reports that the topic is a table of an aggregate. Notice is then aggregatestate.Status.Notice.
	Aggregate bool
	Notice    string
}

// SetLayout sets what AddLayout adds.
func (b *Builder) SetLayout(l Layout) { b.layout = l }

// HasNotice reports whether the layout has a Notice.
func (b *Builder) HasNotice() bool { return b.layout.Notice != "" }

// AddLayout adds the layout to a response, even to the error of a topic that is not a table. b may be nil.
func (b *Builder) AddLayout(resp *kmsg.DescribeProducersResponse) {
	if b == nil {
		return
	}
	if b.layout.KeyShape != "" {
		resp.UnknownTags.Set(keyShapeTag, []byte(b.layout.KeyShape))
	}
	if b.layout.ValueShape != "" {
		resp.UnknownTags.Set(valueShapeTag, []byte(b.layout.ValueShape))
	}
	if b.layout.Placed {
		resp.UnknownTags.Set(placedTag, nil)
	}
	if b.layout.Aggregate {
		resp.UnknownTags.Set(aggregateTag, []byte(b.layout.Notice))
	}
}

// ParseLayout returns the layout among the tagged fields of a response.
func ParseLayout(tags *kmsg.Tags) (l Layout) {
	tags.Each(func(n uint32, b []byte) {
		switch n {
		case keyShapeTag:
			l.KeyShape = string(b)
		case valueShapeTag:
			l.ValueShape = string(b)
		case placedTag:
			l.Placed = true
		case aggregateTag:
			l.Aggregate, l.Notice = true, string(b)
		}
	})
	return l
}
