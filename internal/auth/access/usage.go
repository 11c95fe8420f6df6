package access

import (
	"hash/maphash"
	"math"
	"sync"
	"time"
)

const (
	// usageSamples is over how many seconds a rate is measured, the current one included
	// (quota.window.num), and how many seconds' worth of mutations may come at once.
	usageSamples = 11
	// usageWhole is how many of them are over.
	usageWhole = usageSamples - 1
	// budgetsMax bounds the clients whose usage is remembered: they choose their ids. Those that
	// find no room share a budget.
	budgetsMax = 100_000
	// waitMax bounds how long a client is held off.
	waitMax = time.Hour
)

// Usage is how much of their quotas the clients of a Log have used lately. The zero value is
// ready, and may be used by several goroutines at a time.
type Usage struct {
	mu      sync.Mutex
	begun   time.Time // what the times of budgets count from
	seed    maphash.Seed
	swept   time.Duration
	budgets map[budgetKey]*budget
}

// budgetKey is who shares a quota. Names may be long, and are hashed.
type budgetKey struct {
	key          QuotaKey
	level        int
	user, client uint64
}

// budget is what was used of one quota.
type budget struct {
	idle    time.Duration         // from when on it is as a new one
	second  int64                 // the newest of samples
	samples [usageSamples]float64 // what was used in a second, at its remainder
	spent   float64               // of Mutations: what is not refilled yet
	at      time.Duration         // when spent was that
}

// Add counts what a client used, and returns how long it has to wait before it uses more.
func (u *Usage) Add(now time.Time, q Quota, amount float64) (wait time.Duration) {
	_, wait = u.add(now, q, amount)
	return wait
}

// Left returns how much a client may use now, or if that is nothing how long it has to wait.
func (u *Usage) Left(now time.Time, q Quota) (left float64, wait time.Duration) {
	return u.add(now, q, 0)
}

func (u *Usage) add(now time.Time, q Quota, amount float64) (left float64, wait time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.budgets == nil {
		u.begun, u.seed, u.budgets = now, maphash.MakeSeed(), make(map[budgetKey]*budget)
	}
	at := max(now.Sub(u.begun), 0)
	b := u.budgetLocked(at, q)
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

// budgetLocked returns the budget of a quota, a new one if need be.
func (u *Usage) budgetLocked(at time.Duration, q Quota) *budget {
	k := budgetKey{q.Key, q.level, maphash.String(u.seed, q.user), maphash.String(u.seed, q.client)}
	b := u.budgets[k]
	if b != nil {
		return b
	}
	if at-u.swept >= usageSamples*time.Second {
		u.swept = at
		for k, b := range u.budgets {
			if at >= b.idle {
				delete(u.budgets, k)
			}
		}
	}
	if len(u.budgets) >= budgetsMax {
		k = budgetKey{key: q.Key, level: -1}
		if b = u.budgets[k]; b != nil {
			return b
		}
	}
	b = new(budget)
	u.budgets[k] = b
	return b
}

// count is for a rate: what was used in the window, by its length. It returns how much more the
// limit allows. What is missing is what a longer window would allow: so long is to be waited.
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

// drain is for a bucket that the limit fills again.
func (b *budget) drain(at time.Duration, limit, amount float64) (left float64) {
	b.spent = max(b.spent-max(at-b.at, 0).Seconds()*limit, 0) + amount
	b.at = max(b.at, at)
	b.idle = b.at + time.Duration(min(b.spent/limit, math.MaxInt32)*float64(time.Second))
	return usageSamples*limit - b.spent
}
