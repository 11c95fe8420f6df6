package unattended

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/faultbucket"
	"github.com/leatlog/leat/leattest"
)

// The limits for the bucket at the end of an idle period, besides the segments of the records that are kept forever.
const (
	idleFiles      = 200 // of one snapshot
	idleLogObjects = 10  // since that snapshot; the seal of each lost machine also stays
)

// verificationRequests is the documented cost of one verification of the backup.
const verificationRequests = 157

type bucketFault = func(context.Context, leattest.BucketRequest) error

var errDown = errors.New("the bucket is down")

func down(context.Context, leattest.BucketRequest) error { return errDown }

// hang never responds.
func hang(ctx context.Context, _ leattest.BucketRequest) error {
	<-ctx.Done()
	return ctx.Err()
}

// onlyReads fails the test at a request that changes the bucket.
func (m *machines) onlyReads(_ context.Context, r leattest.BucketRequest) error {
	assert.Contains(m.t, []string{faultbucket.Read, faultbucket.List}, r.Op, "an idle Log changes %s", r.Name)
	m.t.Logf("idle request: %s %s", r.Op, r.Name)
	return nil
}

// unreliable delays each request by up to a second, and loses one in ten requests and as many responses.
func unreliable(seed uint64) bucketFault {
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(seed, 0))
	return func(ctx context.Context, _ leattest.BucketRequest) error {
		mu.Lock()
		delay, outcome := time.Duration(rng.Int64N(int64(time.Second))), rng.IntN(10)
		mu.Unlock()
		switch err := base.Sleep(ctx, base.SystemClock{}, delay); {
		case err != nil:
			return err
		case outcome == 0:
			return errDown
		case outcome == 1:
			return leattest.ErrResponseLost
		}
		return nil
	}
}

// waitBackup fails the test unless the backup catches up within d. A cluster has no continuous backup.
func (m *machines) waitBackup(d time.Duration) {
	m.t.Helper()
	if m.cluster == nil {
		ctx, cancel := context.WithTimeout(m.t.Context(), d)
		defer cancel()
		require.NoError(m.t, m.log(0).WaitBackup(ctx))
	}
}

const (
	// recoveryBound is the time in which the backup catches up after an outage: the longest pause, and a snapshot.
	recoveryBound = 2 * time.Minute
	// stallBound is the time in which an upload without a response fails; see bucket.WithTimeouts.
	stallBound = 5 * time.Minute
)

// shortOutage has the bucket of a standalone Log stop responding for minutes. The program must not notice, but an operator could.
func (s *simulation) shortOutage() {
	s.begin("short outage of the bucket")
	s.waitBackup(recoveryBound)
	s.journal.take()
	s.setFault(hang)
	s.burst()
	ctx, cancel := context.WithTimeout(s.t.Context(), stallBound)
	defer cancel()
	require.ErrorIs(s.t, s.log(0).WaitBackup(ctx), leat.ErrRemote)
	assert.GreaterOrEqual(s.t, s.log(0).Metrics().Remote.BackupLag, stallBound)
	assert.True(s.t, s.journal.has("backup", "failed"), "no warning about the backup")
	s.setFault(nil)
	s.waitBackup(stallBound + recoveryBound)
}

// longOutage has the bucket fail for days, during which the machines lose power. It begins while the program
// needs records that are tiered.
func (s *simulation) longOutage() {
	s.begin("long outage of the bucket")
	s.cancel()
	s.running.Wait()
	s.addEvents()
	s.addJobs(10, job{Kind: plain})
	s.skip(4, 2*time.Hour)
	s.journal.take()
	s.setFault(down)
	s.losePower()
	s.start()
	s.launch()
	s.addToArchive()
	s.skip(6, 12*time.Hour)
	_, err := s.readArchive()
	require.ErrorIs(s.t, err, leat.ErrRemote)
	s.await(func() error {
		if !s.journal.has("tiered storage failed", archive) || s.sum(func(m leat.Metrics) int64 { return m.Remote.TierErrors }) == 0 {
			return errors.New("the failure to tier is not visible")
		}
		return nil
	})
	s.setFault(nil)
	s.waitBackup(recoveryBound)
	s.await(s.checkArchive)
}

// unreliableBucket makes the bucket slow and lossy for a day, at whose end a standalone machine is lost.
func (s *simulation) unreliableBucket() {
	s.begin("unreliable bucket")
	s.setFault(unreliable(s.rng.Uint64()))
	for range 3 {
		s.addToArchive()
		s.addEvents()
		s.waitBackup(10 * recoveryBound)
		s.skip(4, 2*time.Hour)
	}
	if s.cluster == nil {
		s.loseMachine()
	}
	s.setFault(nil)
	s.await(s.checkArchive)
}

// machineLoss replaces the machine by one whose clock is wrong, and that one again after the clock is corrected.
func (s *simulation) machineLoss() {
	s.begin("loss of the machine")
	wrong := []time.Duration{-2 * day, -time.Hour, 2 * day}[s.rng.IntN(3)]
	for _, d := range []time.Duration{wrong, -wrong} {
		s.loseMachine()
		s.awaitWork(plain)
		s.clock.Jump(d)
		s.skip(2, time.Hour)
	}
	s.loseMachine()
}

// loseMachine destroys the standalone machine while the program has unfinished work and unconfirmed writes. A new
// machine must have everything that WaitBackup has confirmed.
func (s *simulation) loseMachine() {
	s.addEvents()
	s.addJobs(10, job{Kind: plain})
	s.addToArchive()
	time.Sleep(time.Duration(s.rng.IntN(3)) * time.Millisecond)
	counted, err := s.scan(counts)
	require.NoError(s.t, err)
	s.mu.Lock()
	committed, confirmed := maps.Clone(s.committed), len(s.archived)
	s.mu.Unlock()
	s.waitBackup(10 * recoveryBound)
	for range s.rng.IntN(4) {
		time.Sleep(time.Duration(s.rng.IntN(1000)) * time.Millisecond)
		s.addToArchive()
	}

	s.cancel()
	s.losePower()
	s.running.Wait()
	s.disks[0].Wipe()
	s.losses++
	s.fault = nil
	s.start()

	n, err := s.readArchive()
	require.NoError(s.t, err)
	require.GreaterOrEqual(s.t, n, confirmed, "confirmed records of the archive are lost")
	require.Zero(s.t, n%(chunk/4), "a part of a transaction is restored")
	restored, err := s.scan(counts)
	require.NoError(s.t, err)
	for key, value := range counted {
		before, _ := strconv.Atoi(value)
		after, _ := strconv.Atoi(restored[key]) // 0 without a row
		require.GreaterOrEqual(s.t, after, before, "confirmed effects of %s are lost", key)
	}
	// The program forgets what it has saved since the confirmation, because the Log may lack it.
	s.archived, s.committed = s.archived[:n], committed
	for i := range s.copies {
		s.copies[i] = tableCopy{keys: make(map[string]bool)}
	}
	s.launch()
}

// requests returns the number of requests of the running machines.
func (s *simulation) requests() (n int64) {
	for _, c := range s.clients {
		n += c.Requests()
	}
	return n
}

// checkBucket returns an error unless the bucket has the archive, and little more than the live data.
func (s *simulation) checkBucket() error {
	_, bytes := s.bucket.Size("")
	_, segmentBytes := s.bucket.Size("segments/")
	archived, kept := int64(len(s.archived)*valueBytes), int64(s.kept()*keptBytes)
	for i, l := range s.logs {
		if tiered := l.Metrics().Remote.TieredBytes; tiered < archived {
			return fmt.Errorf("machine %d has tiered %d KiB, and the archive has %d KiB", i+1, tiered>>10, archived>>10)
		}
	}
	// Replicas can end an incomplete segment at different offsets.
	copies := int64(len(s.disks))
	switch {
	case segmentBytes > copies*(archived+kept):
		return fmt.Errorf("the bucket has %d KiB of segments for an archive of %d KiB", segmentBytes>>10, archived>>10)
	case bytes-segmentBytes > idleFileBytes+kept:
		return fmt.Errorf("the bucket has %d KiB of backups for %d deposits and jobs", (bytes-segmentBytes)>>10, s.kept())
	}
	for prefix, limit := range map[string]int{"snapshots/": 1, "files/": idleFiles, "log/": idleLogObjects + s.losses} {
		if n, _ := s.bucket.Size(prefix); n > limit {
			return fmt.Errorf("the bucket has %d objects in %s, more than %d", n, prefix, limit)
		}
	}
	return nil
}
