package console

import (
	"context"
	"time"
)

var sharedPages pages

// WithSharedTemplates avoids parsing the templates again in tests that create many consoles.
func WithSharedTemplates() Option { return func(c *Console) { c.pages = &sharedPages } }

// WithSelectionTime sets how long one submission works on a selection of jobs.
func WithSelectionTime(d time.Duration) Option { return func(c *Console) { c.selectionTime = d } }

// WithSearchedJobsMax sets after how many jobs a search stops.
func WithSearchedJobsMax(n int) Option { return func(c *Console) { c.searchedJobsMax = n } }

// PinSnapshot takes a snapshot that pages use until the next change, however slow the test is.
func (c *Console) PinSnapshot(ctx context.Context) error {
	s, err := c.loadSnapshot(ctx)
	if err == nil {
		s.At, s.slow = s.At.Add(time.Hour), s.slow.Add(time.Hour)
	}
	return err
}
