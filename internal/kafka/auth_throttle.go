package kafka

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// authThrottle slows down password guessing. It keeps decaying counts of failed authentications per
// address, and per user and address. Above a threshold, all attempts are delayed before their
// credentials are checked, including valid attempts, so that an attacker gains nothing from
// response times or parallel connections. A user under attack from one address can still
// authenticate from other addresses.
//
// The hash tables have a fixed size; keys that collide merely slow each other down. Addresses and
// users have separate tables, because the user rule would cap an address's count.
type authThrottle struct {
	seed maphash.Seed
	mu   sync.Mutex
	// addrs and users each have half of the buckets.
	addrs, users [throttleBuckets / 2]throttleBucket
}

const (
	throttleBuckets = 8192
	// authDelayMax is the maximum delay of an authentication attempt. A client that would wait
	// longer is disconnected with access.ErrUnverified.
	authDelayMax = 10 * time.Second
)

// throttleBucket is the state shared by the keys that hash to it.
type throttleBucket struct {
	failures float64   // as of at; decays over time
	at, next time.Time // next is the most recently reserved slot
	wrong    [4]uint64 // keyed hashes of the last wrong secrets, newest first
}

// throttleRule defines when and how much to throttle.
type throttleRule struct {
	free     float64       // failures tolerated without delay
	decay    float64       // failures forgotten per second
	interval time.Duration // between two throttled attempts
}

var (
	userThrottle = throttleRule{free: 20, decay: 1, interval: 250 * time.Millisecond}
	addrThrottle = throttleRule{free: 200, decay: 10, interval: 10 * time.Millisecond}
)

func newAuthThrottle() *authThrottle { return &authThrottle{seed: maphash.MakeSeed()} }

// buckets returns the buckets for an address and for a user at that address. An IPv6 /64, which a
// single machine may own, counts as one address.
func (g *authThrottle) buckets(host, user string) (ofAddr, ofUser *throttleBucket) {
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() && !a.Is4In6() {
		if p, err := a.Prefix(64); err == nil {
			host = p.String()
		}
	}
	at := func(table []throttleBucket, parts ...string) *throttleBucket {
		var h maphash.Hash
		h.SetSeed(g.seed)
		for _, p := range parts {
			_, _ = h.WriteString(p) // never fails
			_ = h.WriteByte(0)
		}
		return &table[h.Sum64()%uint64(len(table))]
	}
	return at(g.addrs[:], host), at(g.users[:], host, user)
}

// reserve reserves a slot for an attempt and returns how long to wait for it. ok is false if the
// wait would exceed authDelayMax.
func (g *authThrottle) reserve(now time.Time, host, user string) (wait time.Duration, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	ofAddr, ofUser := g.buckets(host, user)
	first, second := ofAddr.wait(now, addrThrottle), ofUser.wait(now, userThrottle)
	wait = max(first, second)
	if wait > authDelayMax {
		return 0, false
	}
	ofAddr.next, ofUser.next = now.Add(first), now.Add(second)
	return wait, true
}

// failed counts a failed authentication against the address. It counts against the user too if it was
// a guess: secret is not empty and not one that failed recently. A client that retries a stale password
// learns nothing new, and so does not delay the clients that have the right one.
func (g *authThrottle) failed(now time.Time, host, user, secret string) {
	sum := maphash.String(g.seed, secret)
	g.mu.Lock()
	defer g.mu.Unlock()
	ofAddr, ofUser := g.buckets(host, user)
	ofAddr.fail(now, addrThrottle)
	if secret != "" && !slices.Contains(ofUser.wrong[:], sum) {
		copy(ofUser.wrong[1:], ofUser.wrong[:])
		ofUser.wrong[0] = sum
		ofUser.fail(now, userThrottle)
	}
}

// fail counts a failure. The count is capped so that throttling ends at most a minute after the
// last failure.
func (l *throttleBucket) fail(now time.Time, r throttleRule) {
	l.decay(now, r)
	l.failures = min(l.failures+1, r.free+60*r.decay)
}

// decay reduces the failure count for the elapsed time.
func (l *throttleBucket) decay(now time.Time, r throttleRule) {
	l.failures = max(0, l.failures-now.Sub(l.at).Seconds()*r.decay)
	l.at = now
}

// wait returns the time until the next slot, or 0 if the bucket is not throttled.
func (l *throttleBucket) wait(now time.Time, r throttleRule) time.Duration {
	l.decay(now, r)
	if l.failures <= r.free {
		return 0
	}
	return max(l.next.Add(r.interval).Sub(now), r.interval)
}
