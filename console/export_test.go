package console

import (
	"context"
	"time"
)

var sharedPages pages

// WithSharedTemplates spares tests that create many consoles the parsing of the templates.
func WithSharedTemplates() Option { return func(c *Console) { c.pages = &sharedPages } }

// PinSnapshot takes a snapshot that pages use until something is changed, however slow the test is.
func (c *Console) PinSnapshot(ctx context.Context) error {
	s, err := c.look(ctx)
	if err == nil {
		s.At = s.At.Add(time.Hour)
	}
	return err
}

// Token returns the form token that belongs to a cookie.
func (c *Console) Token(cookie string) string { return c.tokenOf(cookie) }
