package bucket

import (
	"context"
	"iter"
)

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
		for last, done := after, false; !done; {
			from, retry := last, Retry
			if from != after {
				retry = retryBreak
			}
			err := retry(ctx, func() error {
				for name, err := range b.List(context.WithValue(ctx, startKey{prefix}, from), prefix) {
					switch {
					case err != nil && last != from:
						return nil
					case err != nil:
						return err
					case name <= from:
						continue
					}
					if last = name; !yield(name, nil) {
						break
					}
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
