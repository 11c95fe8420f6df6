package access

import (
	"hash/maphash"
	"maps"
	"math"
	"sync"
	"time"
)

const (
	// usageSamples is the number of one-second samples in the rate window, including the current
	// one (quota.window.num). It is also the mutation burst size, in seconds of quota.
	usageSamples = 11
	// usageWhole is the number of completed samples in the window.
	usageWhole = usageSamples - 1
	// budgetsMax bounds the number of tracked clients, because clients choose their own IDs.
	// Clients beyond the limit share one budget.
	budgetsMax = 100_000
	// waitMax caps the throttle time.
	waitMax = time.Hour
)

// Usage tracks the recent quota usage of a Log's clients. The zero value is ready to use. It is
// safe for concurrent use.
type Usage struct {
	mu      sync.Mutex
	begun   time.Time // origin of the times in budgets
	seed    maphash.Seed
	swept   time.Duration
	budgets map[budgetKey]*budget
}

// budgetKey identifies the clients that share a quota. Names are hashed because they may be long.
type budgetKey struct {
	key          QuotaKey
	level        int
	user, client uint64
}

// budget is the usage of one quota.
type budget struct {
	idle    time.Duration         // when the budget has fully recovered
	second  int64                 // second of the newest sample
	samples [usageSamples]float64 // usage per second, indexed by second modulo usageSamples
	spent   float64               // Mutations only: tokens not yet refilled
	at      time.Duration         // when spent was last updated
	muted   time.Duration         // end of the throttle time of mute
}

// Add records usage and returns how long the client must be throttled.
func (u *Usage) Add(now time.Time, q Quota, amount float64) (wait time.Duration) {
	_, wait = u.add(now, q, amount)
	return wait
}

// Left returns the client's remaining quota or, if it is exhausted, the throttle time.
func (u *Usage) Left(now time.Time, q Quota) (left float64, wait time.Duration) {
	return u.add(now, q, 0)
}

func (u *Usage) add(now time.Time, q Quota, amount float64) (left float64, wait time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	at := u.sinceLocked(now)
	return u.budgetLocked(at, q).add(at, q, amount)
}

// mute is Add for work that has no connection. All such work of a quota is throttled like one connection, so mute
// remembers the throttle time, which may outlast the rate window, and returns what is left of it.
func (u *Usage) mute(now time.Time, q Quota, amount float64) (wait time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	at := u.sinceLocked(now)
	b := u.budgetLocked(at, q)
	if amount > 0 {
		_, wait = b.add(at, q, amount)
		b.muted = max(b.muted, at+wait)
	}
	return max(b.muted-at, 0)
}

// sinceLocked converts a time to those in budgets.
func (u *Usage) sinceLocked(now time.Time) time.Duration {
	if u.budgets == nil {
		u.begun, u.seed, u.budgets = now, maphash.MakeSeed(), make(map[budgetKey]*budget)
	}
	return max(now.Sub(u.begun), 0)
}

func (b *budget) add(at time.Duration, q Quota, amount float64) (left float64, wait time.Duration) {
	if q.Key == Mutations {
		left = b.drain(at, q.Limit, amount)
	} else {
		left = b.count(at, q.Limit, amount)
	}
	if left >= 0 {
		return left, 0
	}
	return 0, time.Duration(min(-left/q.Limit, waitMax.Seconds()) * float64(time.Second))
}

// budgetLocked returns the budget of a quota, creating it if necessary.
func (u *Usage) budgetLocked(at time.Duration, q Quota) *budget {
	k := budgetKey{q.Key, q.level, maphash.String(u.seed, q.user), maphash.String(u.seed, q.client)}
	b := u.budgets[k]
	if b != nil {
		return b
	}
	if at-u.swept >= usageSamples*time.Second {
		u.swept = at
		maps.DeleteFunc(u.budgets, func(_ budgetKey, b *budget) bool { return at >= max(b.idle, b.muted) })
	}
	if len(u.budgets) >= budgetsMax {
		k = budgetKey{key: q.Key, level: -1}
		b = u.budgets[k]
		if b != nil {
			return b
		}
	}
	b = new(budget)
	u.budgets[k] = b
	return b
}

// count adds amount to a sliding-window rate and returns how much more the limit allows. The result
// is negative if the limit is exceeded; the client then waits until a longer window would cover the
// excess.
func (b *budget) count(at time.Duration, limit, amount float64) (left float64) {
	second := int64(at / time.Second)
	for s := max(b.second+1, second-usageWhole); s <= second; s++ {
		b.samples[s%usageSamples] = 0
	}
	b.second = max(b.second, second)
	b.samples[b.second%usageSamples] += amount
	b.idle = time.Duration(b.second+usageSamples) * time.Second
	used := 0.0
	for _, s := range b.samples {
		used += s
	}
	return limit*(usageWhole+(at%time.Second).Seconds()) - used
}

// drain takes amount from a token bucket that refills at limit per second, and returns the
// remaining tokens.
func (b *budget) drain(at time.Duration, limit, amount float64) (left float64) {
	b.spent = max(b.spent-max(at-b.at, 0).Seconds()*limit, 0) + amount
	b.at = max(b.at, at)
	b.idle = b.at + time.Duration(min(b.spent/limit, math.MaxInt32)*float64(time.Second))
	return usageSamples*limit - b.spent
}
