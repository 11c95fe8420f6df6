package kafka

import (
	"hash/maphash"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// guesses slows down who tries passwords. It counts the failed logins of each address, and of each
// user from an address, and forgets them with time. Where there are too many, logins take turns
// before anything is checked, good ones too: so nobody learns from a quick answer, or by having many
// connections. A user that is guessed from one address still gets in from the others.
//
// The tables have a fixed size. Two that share a line slow each other, and no more than that. An address shares
// none with a user, whose rule would cut its count down.
type guesses struct {
	seed maphash.Seed
	mu   sync.Mutex
	// addrs and users have half of the lines each.
	addrs, users [guessLines / 2]guessLine
}

const (
	guessLines = 8192
	// guessWaitMax is the longest that a login waits for its turn. Those for which that is not
	// enough are disconnected with access.ErrUnverified.
	guessWaitMax = 10 * time.Second
)

// guessLine is what is remembered of those that have it.
type guessLine struct {
	failures float64   // at a time, and fewer since then
	at, next time.Time // next is when the next turn is
	wrong    [4]uint64 // keyed hashes of the last wrong secrets, the newest first
}

// guessRule says when turns begin.
type guessRule struct {
	free   float64       // so many failures are nothing
	forget float64       // and so many are forgotten in a second
	apart  time.Duration // between two turns
}

var (
	guessesOfUser = guessRule{free: 20, forget: 1, apart: 250 * time.Millisecond}
	guessesOfAddr = guessRule{free: 200, forget: 10, apart: 10 * time.Millisecond}
)

func newGuesses() *guesses { return &guesses{seed: maphash.MakeSeed()} }

// lines returns those of an address and of a user from there. All addresses that one machine can
// choose from are one.
func (g *guesses) lines(host, user string) (ofAddr, ofUser *guessLine) {
	if a, err := netip.ParseAddr(host); err == nil && a.Is6() && !a.Is4In6() {
		if p, err := a.Prefix(64); err == nil {
			host = p.String()
		}
	}
	at := func(table []guessLine, parts ...string) *guessLine {
		var h maphash.Hash
		h.SetSeed(g.seed)
		for _, p := range parts {
			_, _ = h.WriteString(p) // it never fails
			_ = h.WriteByte(0)
		}
		return &table[h.Sum64()%uint64(len(table))]
	}
	return at(g.addrs[:], host), at(g.users[:], host, user)
}

// turn returns how long a login has to wait before it is checked. It is refused if that is too long.
func (g *guesses) turn(now time.Time, host, user string) (wait time.Duration, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	ofAddr, ofUser := g.lines(host, user)
	first, second := ofAddr.wait(now, guessesOfAddr), ofUser.wait(now, guessesOfUser)
	if wait = max(first, second); wait > guessWaitMax {
		return 0, false
	}
	ofAddr.next, ofUser.next = now.Add(first), now.Add(second)
	return wait, true
}

// failed counts a failed authentication against the address. It counts against the user too if it was
// a guess: secret is not empty and not one that failed recently. A client that retries a stale password
// learns nothing new, and so does not delay the clients that have the right one.
func (g *guesses) failed(now time.Time, host, user, secret string) {
	sum := maphash.String(g.seed, secret)
	g.mu.Lock()
	defer g.mu.Unlock()
	ofAddr, ofUser := g.lines(host, user)
	ofAddr.fail(now, guessesOfAddr)
	if secret != "" && !slices.Contains(ofUser.wrong[:], sum) {
		copy(ofUser.wrong[1:], ofUser.wrong[:])
		ofUser.wrong[0] = sum
		ofUser.fail(now, guessesOfUser)
	}
}

// fail counts one. Turns end a minute after the last at the latest.
func (l *guessLine) fail(now time.Time, r guessRule) {
	l.fade(now, r)
	l.failures = min(l.failures+1, r.free+60*r.forget)
}

// fade forgets what is due.
func (l *guessLine) fade(now time.Time, r guessRule) {
	l.failures = max(0, l.failures-now.Sub(l.at).Seconds()*r.forget)
	l.at = now
}

// wait returns how long it is to the next turn, 0 while there are none.
func (l *guessLine) wait(now time.Time, r guessRule) time.Duration {
	l.fade(now, r)
	if l.failures <= r.free {
		return 0
	}
	return max(l.next.Add(r.apart).Sub(now), r.apart)
}
