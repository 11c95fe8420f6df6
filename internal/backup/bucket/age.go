package bucket

import (
	"context"
	"time"
)

// ageKey is the context key of the channel that receives an age. A context passes through a program's own wrappers of a
// Bucket, which would hide an optional method.
type ageKey struct{}

// Age returns how long an object has existed at least, by the store's own clock. ok is false if the Bucket does not report that.
func Age(ctx context.Context, b Bucket, name string) (age time.Duration, ok bool, err error) {
	reported := make(chan time.Duration, 1)
	_, err = Get(context.WithValue(ctx, ageKey{}, reported), b, name, 0, 1, nil)
	select {
	case age = <-reported:
		return age, err == nil, err
	default:
		return 0, false, err
	}
}

// timestampResolution is that of the coarsest file systems. HTTP has seconds.
const timestampResolution = 2 * time.Second

// ReportAge is called by Bucket.Read with the store's timestamp of the object. now reads the same clock, and is called
// only for Age. If it fails, the age stays unknown.
func ReportAge(ctx context.Context, created time.Time, now func() (time.Time, error)) {
	reported, ok := ctx.Value(ageKey{}).(chan time.Duration)
	if !ok || created.Unix() <= 0 {
		return
	}
	if t, err := now(); err == nil {
		select {
		case reported <- max(t.Sub(created), timestampResolution) - timestampResolution:
		default:
		}
	}
}
