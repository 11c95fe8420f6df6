package leats3

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	reloadInterval = 5 * time.Minute  // of credentials without an expiration
	renewalBackoff = 10 * time.Second // after a failure, while the old credentials are valid
)

// keyCache holds the current credentials. Requests renew them under their own context before they call minio-go,
// which would do so in a goroutine that outlives the request and cannot be canceled.
type keyCache struct {
	source   source
	signer   *credentials.Credentials // minio-go's copy of current
	renewing chan struct{}            // a lock that honors contexts; never closed
	next     credentials.Value        // what signer loads; written with renewing held, before signer.Expire
	current  atomic.Pointer[cachedKeys]
}

var _ credentials.Provider = (*keyCache)(nil)

type cachedKeys struct {
	credentials.Value
	renewAt time.Time
}

func (k *cachedKeys) valid() bool {
	return k.AccessKeyID != "" && (k.Expiration.IsZero() || time.Now().Before(k.Expiration))
}

func newKeyCache(s source) *keyCache {
	c := &keyCache{source: s, renewing: make(chan struct{}, 1)}
	c.current.Store(&cachedKeys{})
	c.signer = credentials.New(c)
	_, _ = c.signer.GetWithContext(nil) // ends the initial state, which counts as expired
	return c
}

// prepare returns nil if ctx is live and there are valid credentials to sign a request with.
func (c *keyCache) prepare(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if k := c.current.Load(); k.valid() {
		// While the credentials are valid, a slow renewal delays only the request that performs it.
		if time.Now().Before(k.renewAt) {
			return nil
		}
		select {
		case c.renewing <- struct{}{}:
		default:
			return nil
		}
	} else {
		select {
		case c.renewing <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	defer func() { <-c.renewing }()
	return c.renewLocked(ctx)
}

func (c *keyCache) renewLocked(ctx context.Context) error {
	old := c.current.Load()
	if old.valid() && time.Now().Before(old.renewAt) {
		return nil // another request has renewed them
	}
	keys, err := c.source(ctx)
	now := time.Now()
	if err != nil {
		if !old.valid() {
			return err
		}
		c.current.Store(&cachedKeys{old.Value, now.Add(renewalBackoff)})
		return ctx.Err()
	}
	keys.SignerType = credentials.SignatureV4
	renewAt := now.Add(reloadInterval)
	if !keys.Expiration.IsZero() {
		if !keys.Expiration.After(now) {
			// The clock is ahead, or the source subtracts a margin. The store decides; otherwise each request, and each
			// name of a listing, would ask the source again.
			keys.Expiration = now.Add(renewalBackoff)
		}
		renewAt = now.Add(keys.Expiration.Sub(now) / 2)
	}
	// The signer comes first: a request that found the new keys in current could otherwise sign with none.
	c.next = keys
	c.signer.Expire()
	if _, err := c.signer.GetWithContext(nil); err != nil {
		return err
	}
	c.current.Store(&cachedKeys{keys, renewAt})
	return nil
}

// renewSoon makes the next request renew the credentials, which the store has rejected.
func (c *keyCache) renewSoon() {
	old := c.current.Load()
	c.current.CompareAndSwap(old, &cachedKeys{Value: old.Value})
}

func (c *keyCache) IsExpired() bool { return false }

func (c *keyCache) Retrieve() (credentials.Value, error) { return c.next, nil }

func (c *keyCache) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return c.Retrieve()
}
