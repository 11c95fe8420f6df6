package leatotel

import (
	"slices"

	"go.opentelemetry.io/otel/propagation"

	"github.com/leatlog/leat"
)

// carrier adapts record headers to propagation.TextMapCarrier.
type carrier struct {
	headers []leat.Header
	own     bool // headers is a private copy
}

var _ propagation.TextMapCarrier = (*carrier)(nil)

// Get returns the value of the last header named key, as Kafka clients do, or "" if there is none.
func (c *carrier) Get(key string) string {
	for _, h := range slices.Backward(c.headers) {
		if h.Key == key {
			return string(h.Value)
		}
	}
	return ""
}

func (c *carrier) Set(key, value string) {
	if !c.own { // the slice may be shared
		c.headers, c.own = slices.Clone(c.headers), true
	}
	c.headers = slices.DeleteFunc(c.headers, func(h leat.Header) bool { return h.Key == key })
	c.headers = append(c.headers, leat.Header{Key: key, Value: []byte(value)})
}

func (c *carrier) Keys() []string {
	keys := make([]string, len(c.headers))
	for i, h := range c.headers {
		keys[i] = h.Key
	}
	return keys
}
