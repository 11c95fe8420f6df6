package bucket

import (
	"context"
	"errors"
	"iter"
	"time"
)

const (
	// PageNames is the usual size of a page of a listing, which takes about 280 KB on S3.
	PageNames = 1000
	// FirstNames is the size for a caller that needs the first name, even after a folder marker.
	FirstNames = 2
	// thinPageNames is the size once a page has failed after slowPageTime. A page that breaks starts again.
	thinPageNames, slowPageTime = 100, 5 * time.Second
)

type pageKey struct{}

// LimitPages returns a context with which Bucket.List should request at most n names at a time. It still yields all.
func LimitPages(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, pageKey{}, min(n, PageSize(ctx)))
}

// PageSize returns the number of names that Bucket.List should request at a time.
func PageSize(ctx context.Context) int {
	if n, ok := ctx.Value(pageKey{}).(int); ok {
		return n
	}
	return PageNames
}

// startKey is the context key of the name after which the listing of one prefix may start; see ageKey.
type startKey struct{ prefix string }

// StartAfter returns the name up to which Bucket.List may omit the names with a prefix, or "".
func StartAfter(ctx context.Context, prefix string) string {
	after, _ := ctx.Value(startKey{prefix}).(string)
	return after
}

// Names yields the names with a prefix that follow after. A listing that fails continues after its last name, with
// the attempts of Retry for each step forward. A Bucket that ignores StartAfter only costs more requests.
func Names(ctx context.Context, b Bucket, prefix, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		ctx, retry := ctx, Retry
		for last, done := after, false; !done; retry = retryBreak {
			from := last
			err := retry(ctx, func() error {
				asked := time.Now()
				for name, err := range b.List(context.WithValue(ctx, startKey{prefix}, from), prefix) {
					switch {
					case errors.Is(err, errors.ErrUnsupported): // continuing an unsorted listing would skip names
						return err
					case err != nil && time.Since(asked) >= slowPageTime && PageSize(ctx) > thinPageNames:
						ctx = LimitPages(ctx, thinPageNames)
						return nil
					case err != nil && last != from:
						return nil
					case err != nil:
						return err
					case name <= from:
						continue
					}
					last = name
					if !yield(name, nil) {
						break
					}
					asked = time.Now()
				}
				done = true
				return nil
			})
			if err != nil {
				yield("", err)
				return
			}
		}
	}
}
