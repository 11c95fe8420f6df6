package access

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Actor is the client on whose behalf the Log produces records. Work that outlasts its request stores it as JSON.
// A nil *Actor is the program or a cluster node, which have neither ACLs nor quotas.
type Actor struct {
	User   string `json:"user"`
	Host   string `json:"host"`
	Client string `json:"client"`
	// StoredRules is true if the stored ACLs have authorized the client. Any other authorizer belongs to one listener,
	// so later work cannot consult it.
	StoredRules      bool `json:"stored_rules,omitempty"`
	AllowWithoutRule bool `json:"allow_without_rule,omitempty"`
}

type actorKey struct{}

// WithActor returns the context for the work of a client's request.
func WithActor(ctx context.Context, a Actor) context.Context {
	a.Client = a.Client[:min(len(a.Client), quotaNameBytesMax+1)] // no quota names a longer one
	return context.WithValue(ctx, actorKey{}, &a)
}

// ActorOf returns the Actor of WithActor, or nil.
func ActorOf(ctx context.Context) *Actor {
	a, _ := ctx.Value(actorKey{}).(*Actor)
	return a
}

// ThrottledError postpones the work of an Actor that has exceeded its quota.
type ThrottledError struct {
	User string
	Wait time.Duration
}

func (e *ThrottledError) Error() string {
	return fmt.Sprintf("%s of %s is exceeded for the next %v", ProducerBytes, Principal(e.User), e.Wait.Round(time.Millisecond))
}

// AuthorizeWrite returns an error if a may no longer write to a topic.
func (b *Book) AuthorizeWrite(a *Actor, topic string) error {
	if a == nil || !a.StoredRules {
		return nil
	}
	write := OnTopic(kmsg.ACLOperationWrite, topic)
	if d := b.Rules().Decide(a.User, a.Host, write); d.Allowed || d.Unnamed && a.AllowWithoutRule {
		return nil
	}
	return fmt.Errorf("%s needs %s", Principal(a.User), write)
}

// Charge adds bytes that the Log has produced to the quota usage of a.
func (b *Book) Charge(now time.Time, a *Actor, bytes int) {
	if q, ok := b.quotaOf(a); ok {
		b.usage.mute(now, q, float64(bytes))
	}
}

// Throttled returns a *ThrottledError until the time has passed that pays for any excess of Charge.
func (b *Book) Throttled(now time.Time, a *Actor) error {
	if q, ok := b.quotaOf(a); ok {
		if wait := b.usage.mute(now, q, 0); wait > 0 {
			return &ThrottledError{a.User, wait}
		}
	}
	return nil
}

// Admit is Charge unless a is Throttled, in one step. It is for work that starts on many goroutines at once.
func (b *Book) Admit(now time.Time, a *Actor, bytes int) error {
	b.admitting.Lock()
	defer b.admitting.Unlock()
	err := b.Throttled(now, a)
	if err == nil {
		b.Charge(now, a, bytes)
	}
	return err
}

func (b *Book) quotaOf(a *Actor) (Quota, bool) {
	if a == nil {
		return Quota{}, false
	}
	return b.Quotas().Of(ProducerBytes, a.User, a.Client)
}
