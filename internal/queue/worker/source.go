package worker

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/tx/update"
)

const (
	// aheadRecordsMax limits the jobs that Work acquires before it has goroutines for them. One request
	// gets at most half, so that the next step is written while they run.
	aheadRecordsMax = 1024
	// aheadBytesMax limits those jobs in all queues of a Log, judging by the size of the recent ones.
	aheadBytesMax = 32 << 20
	// readyWaitMax is how long an acquired job waits to be taken, before other workers get their chance.
	readyWaitMax = 2 * time.Second
	// takeRecordsMax limits the jobs that one Take asks for.
	takeRecordsMax = 4096
	// requestBytesMax limits the records of one request.
	requestBytesMax = 4 << 20
	// quotaHoldMax is how long a partition that does not respond withholds its quota from the others, in real time.
	quotaHoldMax = 500 * time.Millisecond
	// exchangeRetry is the delay after a temporary error, in real time.
	exchangeRetry = time.Second
	// askAgainMax limits the pause before a worker of an ordered queue asks a partition that has just had no further job.
	askAgainMax = 10 * time.Millisecond
	// heldRetry is the delay after an outcome has met the hold of a transaction, in real time.
	heldRetry = 100 * time.Millisecond
)

// demand decides how many records a worker acquires, and from which partitions. It is guarded by
// Worker.mu.
type demand struct {
	wanted    int   // by the goroutines that are waiting for a job
	ahead     int   // to acquire beyond that; follows the number that Work can finish during a request
	aheadMax  int   // limits ahead and its margin
	finished  int   // jobs that Work has finished so far
	jobBytes  int   // the size of recent jobs; follows an increase at once, and a decrease slowly
	granted   int   // the sum of all quotas
	released  int   // the part of granted that has been held for quotaHoldMax
	acquiring []int // the number of sources with a quota, by rank
	// recent counts the calls of Work's function since ahead was last adjusted, and recentTime is their total duration.
	recent     int
	recentTime time.Duration
	// candidates may have records and have no quota. They are sorted by rank, and then served round-robin.
	candidates []*source
}

// source is a worker's link to one partition. It has a goroutine while it has something to send,
// and sends outcomes and the request for more records together, so that they share an fsync.
type source struct {
	w         *Worker
	partition *catalog.Partition
	leader    sharetype.Leader
	rank      int // the index of its topic with Config.Priority, else 0

	// Guarded by Worker.mu.
	busy      bool // it has a goroutine
	used      bool // the leader may have locks or a Notify function of the worker
	leaving   bool
	available bool  // it may have records: it is a candidate, or will be when its quota is settled
	quota     int   // records that it may acquire, or is acquiring
	released  int   // its part of demand.released
	suspects  bool  // the last result reported suspects
	lastLock  int64 // of the last delivery
	// failing is set while the last request has failed. The source then sends requests without a quota, so
	// that it withholds no credit from the other partitions, and its outcomes need no space for new copies.
	failing bool
	warned  bool // a failure was logged, and no request for records has succeeded since
	acks    []queue.Ack
	waiters []ackWaiter // one for each of acks
	held    []heldAck
	// quotaTimer calls releaseQuota. It is nil until its first use.
	quotaTimer *time.Timer
	askTimer   *time.Timer // see askLaterLocked; nil until its first use
}

// heldAck is an outcome that waits for the end of a transaction which has acknowledged its job.
type heldAck struct {
	queue.Ack
	waiter ackWaiter
}

// ackWaiter receives the result of an acknowledgement. Both fields may be nil.
type ackWaiter struct {
	call    *finishCall
	renewed *Job
}

// creditLocked returns the number of records that no source has been asked for yet.
func (w *Worker) creditLocked() int {
	needed := w.wanted - len(w.ready) - w.granted + w.released
	switch {
	case w.paused:
		return 0
	case w.tokens != nil && needed > 0:
		return min(needed, w.allowanceLocked())
	case w.tokens != nil, w.singleAttempt: // a crash would cost a job that was acquired ahead its only attempt
		return needed
	case len(w.sources) > 1: // a slow partition would hold the margin, and leave the others no credit
		return needed + w.ahead
	case needed+w.ahead <= 0:
		return 0
	}
	return needed + min(2*w.ahead, w.aheadMax) // without a margin, each finished job would start a request
}

// adjustAheadLocked is called after a request for records, during which Work has finished a number of jobs.
func (w *Worker) adjustAheadLocked(took time.Duration, finished int, acquired []queue.Delivery) {
	// Goroutines that were waiting for this request have finished nothing during it. So the recent calls count too, as far as
	// they would have fit into it. That adds nothing for a function that is slower than a request.
	if w.recent > finished {
		callTime := max(1, w.recentTime/time.Duration(w.recent))
		finished = max(finished, int(min(time.Duration(w.recent), took*time.Duration(w.cfg.Workers)/callTime)))
	}
	w.recent, w.recentTime = 0, 0
	if len(acquired) > 0 {
		bytes := 0
		for i := range acquired {
			bytes += len(acquired[i].Key) + len(acquired[i].Value) + len(acquired[i].RawHeaders)
		}
		w.jobBytes = max(bytes/len(acquired), w.jobBytes-w.jobBytes/8)
	}
	fitting := w.set.o.Memory.Scale(aheadBytesMax) / max(1, int(w.set.readers.Load())) / max(1, w.jobBytes)
	w.aheadMax = min(aheadRecordsMax, fitting)
	w.ahead = min(w.aheadMax, w.ahead/2+2*finished)
}

// scheduleLocked divides the credit among the candidates.
func (w *Worker) scheduleLocked() {
	for len(w.candidates) > 0 && w.creditLocked() > 0 && w.stopped.Err() == nil {
		s := w.candidates[0]
		if slices.ContainsFunc(w.acquiring[:s.rank], func(n int) bool { return n > 0 }) {
			return
		}
		peers := w.candidatesUpToLocked(s.rank)
		w.candidates, s.available = w.candidates[1:], false
		w.acquiring[s.rank]++
		s.grantLocked((w.creditLocked() + peers - 1) / peers)
		s.watchQuotaLocked()
		s.startLocked()
	}
}

func (w *Worker) candidatesUpToLocked(rank int) int {
	return sort.Search(len(w.candidates), func(i int) bool { return w.candidates[i].rank > rank })
}

func (s *source) grantLocked(n int) {
	w := s.w
	n = min(n, max(w.wanted, aheadRecordsMax/2)-s.quota)
	if n > 0 {
		s.quota, w.granted = s.quota+n, w.granted+n
	}
}

// watchQuotaLocked limits how long a new quota is withheld. Both partitions may then deliver, so jobs with a single attempt are exempt.
func (s *source) watchQuotaLocked() {
	switch {
	case len(s.w.sources) < 2 || s.w.singleAttempt:
	case s.quotaTimer == nil:
		s.quotaTimer = time.AfterFunc(quotaHoldMax, s.releaseQuota)
	default:
		s.quotaTimer.Reset(quotaHoldMax)
	}
}

// releaseQuota offers the source's quota to the other partitions too. It keeps its priority, and its tokens of a Rate.
func (s *source) releaseQuota() {
	w := s.w
	w.mu.Lock()
	defer w.mu.Unlock()
	w.released, s.released = w.released-s.released+s.quota, s.quota
	w.ahead = 0 // otherwise each slow partition would acquire the whole budget
	w.scheduleLocked()
}

// wake notes that the partition may have records.
func (s *source) wake() {
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	s.wakeLocked()
}

func (s *source) wakeLocked() {
	if !s.available && !s.failing {
		s.available = true
		if s.quota == 0 {
			s.nominateLocked()
		}
	}
	s.w.scheduleLocked()
}

// askLaterLocked postpones the next request to an ordered queue that has had no further job. A busy key's next job becomes
// available with the outcome of the current one, which would have to wait behind a request that finds nothing.
func (s *source) askLaterLocked(requestTime time.Duration) {
	if s.askTimer == nil {
		s.askTimer = time.AfterFunc(min(requestTime, askAgainMax), s.wake)
	} else {
		s.askTimer.Reset(min(requestTime, askAgainMax))
	}
}

func (s *source) nominateLocked() {
	w := s.w
	w.candidates = slices.Insert(w.candidates, w.candidatesUpToLocked(s.rank), s)
}

func (s *source) sendLocked(a queue.Ack, waiter ackWaiter) {
	s.acks, s.waiters = append(s.acks, a), append(s.waiters, waiter)
	s.startLocked()
}

func (s *source) leaveLocked() {
	s.resendHeldLocked()
	s.leaving = true
	if s.used {
		s.startLocked()
	}
}

func (s *source) startLocked() {
	if !s.busy {
		s.busy = true
		s.w.wg.Go(s.run)
	}
}

// run sends requests until there is nothing left to send.
func (s *source) run() {
	w := s.w
	w.set.o.Labels.Set(goroutine.Queue)
	w.mu.Lock()
	defer w.mu.Unlock()
	var acks []queue.Ack
	var waiters []ackWaiter
	for len(s.acks) > 0 || s.quota > 0 || s.leaving && s.used || s.failing && w.stopped.Err() == nil {
		acks, s.acks = s.acks, acks[:0]
		waiters, s.waiters = s.waiters, waiters[:0]
		for _, waiter := range waiters {
			if waiter.renewed != nil {
				waiter.renewed.renewing = false
			}
		}
		if s.quota > 0 && s.released == 0 && w.candidatesUpToLocked(s.rank) == 0 {
			s.grantLocked(w.creditLocked()) // what has accumulated since the grant
		}
		req := sharetype.Request{Request: queue.Request{Member: w.member, MaxBytes: requestBytesMax, NextLock: s.lastLock + 1},
			Acks: acks, Independent: true, Notify: s.wake}
		if w.stopped.Err() == nil {
			req.MaxRecords = s.quota
		}
		s.used = !s.leaving
		if s.leaving {
			req.Leave = queue.Return
		}
		began := w.now()
		settles, finished, suspects, expires := s.quota > 0, w.finished, s.suspects, began.Add(w.lease)
		if settles && s.askTimer != nil {
			s.askTimer.Stop()
		}
		w.mu.Unlock()
		res, jobs, err := s.exchange(req, suspects, expires)
		w.mu.Lock()

		s.reportLocked(acks, waiters, res.AckErrs, err, expires)
		s.returnUnreceivedLocked(&res)
		err = cmp.Or(err, res.ReadErr)
		// An idle worker loses nothing if it cannot tell a server that is gone, as when both are stopped together.
		harmless := errors.Is(err, engine.ErrUnavailable) && !w.returnsJobs
		if s.leaving && !queueadmin.IsGone(err) && !harmless {
			w.closeErr = cmp.Or(w.closeErr, err)
		}
		missedTombstone := errors.Is(res.ReadErr, engine.ErrOffsetOutOfRange)
		permanent := IsPermanent(err) || missedTombstone
		if permanent {
			w.stopLocked(err)
		}
		recovered := s.failing && err == nil
		s.failing = err != nil
		if settles {
			took := w.now().Sub(began)
			w.adjustAheadLocked(took, w.finished-finished, res.Deliveries)
			drained := w.ordered && len(jobs) > 0 && len(jobs) < req.MaxRecords
			if drained {
				s.askLaterLocked(took)
			}
			s.settleLocked(jobs, len(jobs) > 0 && !drained || res.More || res.Suspects && !suspects)
			s.suspects, s.warned = res.Suspects, s.warned && s.failing
		}
		if recovered {
			s.wakeLocked()
		} else if s.failing && !s.leaving && !permanent {
			s.pauseLocked(err)
		}
	}
	s.busy = false
}

// exchange sends a request and converts the deliveries.
func (s *source) exchange(req sharetype.Request, suspects bool, expires time.Time) (sharetype.Result, []Job, error) {
	set, p := s.w.set, s.partition
	req.Suspect = suspects && req.MaxRecords > 0 && set.suspects.acquire(s)
	res, err := s.leader.Exchange(s.w.requests, req)
	if err != nil && s.w.requests.Err() != nil {
		err = s.w.explainEnded(err)
	}
	if req.Suspect && !slices.ContainsFunc(res.Deliveries, func(d queue.Delivery) bool { return d.Suspect }) {
		set.suspects.release()
	}
	jobs, now := make([]Job, len(res.Deliveries)), s.w.now()
	for i := range jobs {
		d := &res.Deliveries[i]
		jobs[i] = Job{offset: d.Offset, attempt: d.Count, source: s, lock: d.Lock, since: now, expires: expires}
		if d.Suspect {
			jobs[i].suspect = &suspect{probation: probation(d.Losses, d.Count >= s.w.queueConfig().MaxAttempts)}
		}
	}
	if malformed := set.o.SetHandles(jobs, p.Name(), res.Deliveries); malformed != nil {
		res.ReadErr = malformed // stops the worker, which returns the jobs
	}
	res.ReadErr = p.MapError(res.ReadErr)
	return res, jobs, queueadmin.ShareError(p, s.w.group, err)
}

// explainEnded returns the error of a request that Worker.requests has ended.
func (w *Worker) explainEnded(err error) error {
	if cause := context.Cause(w.requests); errors.Is(cause, engine.ErrUnavailable) {
		return cause
	}
	return err
}

// reportLocked handles the results of acknowledgements. failed is the error of the whole request.
func (s *source) reportLocked(acks []queue.Ack, waiters []ackWaiter, errs []error, failed error, expires time.Time) {
	w := s.w
	retry := failed != nil && !IsPermanent(failed) && !s.leaving
	for i, waiter := range waiters {
		err := failed
		if errs != nil {
			err = update.AckError(errs[i])
		}
		held := errors.Is(err, queue.ErrHeld)
		switch j := waiter.renewed; {
		case held && !s.leaving:
			s.postponeLocked(heldAck{acks[i], waiter})
		case waiter.call != nil:
			waiter.call.report(err)
			if retry && errors.Is(failed, engine.ErrUnavailable) { // otherwise a restart of the server would cost the job an attempt
				s.sendLocked(acks[i], ackWaiter{})
			}
		case j != nil:
			if err == nil {
				j.expires = expires
			} else if !retry && j.commits.Load() == 0 && w.forgetLocked(j) {
				w.interruptLocked(j, lockLost(j))
				base.Signal(w.interrupted)
			}
		case retry:
			s.sendLocked(acks[i], waiter)
		case failed != nil && !queueadmin.IsGone(failed),
			held && (acks[i].Type != queue.Return || acks[i].DelayMillis > 0): // leaving only returns the job
			w.closeErr = cmp.Or(w.closeErr, err)
		}
	}
}

// returnUnreceivedLocked returns the jobs of earlier responses that were lost, as at a change of leader. Otherwise they
// would wait for their locks, and lose an attempt without having run.
func (s *source) returnUnreceivedLocked(res *sharetype.Result) {
	if n := len(res.Deliveries); n > 0 {
		s.lastLock = res.Deliveries[n-1].Lock
	}
	for i := 0; i < len(res.Unreceived) && !s.leaving; i++ {
		s.sendLocked(res.Unreceived[i], ackWaiter{})
	}
}

// postponeLocked sends an outcome again after a pause, which delays no other job.
func (s *source) postponeLocked(a heldAck) {
	s.held = append(s.held, a)
	if len(s.held) == 1 {
		s.w.wg.Go(func() {
			s.w.pause(heldRetry)
			s.w.mu.Lock()
			defer s.w.mu.Unlock()
			s.resendHeldLocked()
		})
	}
}

func (s *source) resendHeldLocked() {
	for _, a := range s.held {
		// Otherwise the lock may have expired when the transaction aborts.
		s.sendLocked(queue.Ack{First: a.First, Last: a.Last, Lock: a.Lock, Type: queue.Renew}, ackWaiter{})
		s.sendLocked(a.Ack, a.waiter)
	}
	s.held = nil
}

// pauseLocked waits after a temporary error, with Worker.mu unlocked.
func (s *source) pauseLocked(err error) {
	w, first := s.w, !s.warned
	s.warned = true
	w.mu.Unlock()
	defer w.mu.Lock()
	if first {
		w.set.o.Logger.Warn("queue request failed; retrying", "group", w.group, "err", err)
	}
	w.pause(exchangeRetry)
}

// pause waits in real time, at most until the worker has drained.
func (w *Worker) pause(d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-w.drained:
	}
}

// settleLocked exchanges the source's quota for the jobs that it acquired. more reports whether another
// request is worthwhile without a notification.
func (s *source) settleLocked(jobs []Job, more bool) {
	w := s.w
	if s.quotaTimer != nil {
		s.quotaTimer.Stop()
	}
	w.granted, w.released, s.released = w.granted-s.quota, w.released-s.released, 0
	w.acquiring[s.rank]--
	s.quota = 0
	if w.tokens != nil {
		w.tokens.spend(w.now(), len(jobs))
	}
	for i := range jobs {
		w.ready = append(w.ready, &jobs[i])
	}
	if cause := context.Cause(w.stopped); cause != nil {
		w.stopLocked(cause)
		return
	}
	s.available = (s.available || more) && !s.failing
	if s.available {
		s.nominateLocked()
	}
	w.watchReadyLocked()
	w.wakeIdleLocked(len(jobs))
	w.scheduleLocked()
}
