package multiraft

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultnet"
)

func TestPacerExtendsOnlyWhileSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPacer(&Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}, nil)
		p.add(1, 1)
		vote := func(term uint64, took time.Duration) {
			p.beginSave(0, []pb.Update{{ShardID: 1, ReplicaID: 1, State: pb.State{Term: term, Vote: 2}}})
			time.Sleep(took)
			p.endSave(0)
		}
		heartbeat := func(from, term uint64) {
			p.incoming("peer:1", []pb.Message{{Type: pb.Heartbeat, ShardID: 1, From: from, To: 1, Term: term}})
		}
		extends := func(after time.Duration) bool {
			time.Sleep(after)
			messages, _ := p.extend(time.Now())
			return len(messages) > 0
		}
		vote(2, 50*time.Millisecond)
		require.False(t, extends(0), "a healthy disk")
		vote(2, 700*time.Millisecond)
		heartbeat(2, 2)
		require.True(t, extends(2*time.Second))
		require.False(t, extends(4*time.Second), "a silent leader")
		heartbeat(2, 2)
		heartbeat(0, 2)
		require.False(t, extends(0), "a suspected leader")
		time.Sleep(5 * time.Second)
		heartbeat(2, 2)
		require.False(t, extends(0), "a disk that has recovered")
		vote(2, time.Minute)
		heartbeat(2, 2)
		require.False(t, extends(0), "a disk that has hung")

		vote(3, 0)
		vote(4, 0)
		require.False(t, extends(0), "one split vote")
		vote(5, 0)
		require.True(t, extends(p.timeout))
		heartbeat(2, 5)
		require.False(t, extends(0), "a follower after the election")
	})
}

func TestPacerWaitsForASlowVoterInTheSecondElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := &Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}
		candidate := newPacer(cfg, nil)
		voter := newPacer(cfg, func(_ string, m pb.Message) { candidate.incoming("voter:1", []pb.Message{m}) })
		candidate.add(1, 1)
		voter.add(1, 2)
		save := func(p *pacer, replica, term uint64, took time.Duration) {
			p.beginSave(0, []pb.Update{{ShardID: 1, ReplicaID: replica, State: pb.State{Term: term, Vote: 1}}})
			time.Sleep(took)
			p.endSave(0)
		}
		save(voter, 2, 2, 2*time.Second)
		save(candidate, 1, 2, 0)
		for term, waits := range []bool{false, true} {
			save(candidate, 1, uint64(3+term), 0)
			voter.incoming("candidate:1", []pb.Message{{Type: pb.RequestVote, ShardID: 1, From: 1, To: 2, Term: uint64(3 + term)}})
			time.Sleep(4 * time.Second)
			messages, _ := candidate.extend(time.Now())
			require.Equal(t, waits, len(messages) > 0)
		}
	})
}

func TestPacerRespondsToHeartbeatsDuringASlowSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		responses := 0
		p := newPacer(&Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}, func(string, pb.Message) { responses++ })
		p.add(1, 1)
		for want := range 2 { // the first save shows that the disk is slow
			p.beginSave(0, []pb.Update{{ShardID: 1, ReplicaID: 1, State: pb.State{Term: 2}}})
			p.incoming("peer:1", []pb.Message{{Type: pb.Heartbeat, ShardID: 1, From: 2, To: 1, Term: 2}})
			require.Equal(t, want, responses)
			time.Sleep(time.Second)
			p.endSave(0)
		}
	})
}

func TestPacerSendsOnlyReadConfirmationsEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var early []pb.Message
		p := newPacer(&Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}, func(_ string, m pb.Message) { early = append(early, m) })
		p.add(1, 1)
		read := pb.Message{Type: pb.HeartbeatResp, ShardID: 1, To: 2, Hint: 7}
		save := func(term uint64, took time.Duration) {
			p.incoming("peer:1", []pb.Message{{Type: pb.Heartbeat, ShardID: 1, From: 2, To: 1, Term: 2}})
			p.beginSave(0, []pb.Update{{ShardID: 1, ReplicaID: 1, State: pb.State{Term: term},
				Messages: []pb.Message{{Type: pb.ReplicateResp, To: 2, Hint: 7}, {Type: pb.RequestVoteResp, To: 2}, read}}})
			time.Sleep(took)
			p.endSave(0)
		}
		save(2, 0)
		save(2, time.Second)
		require.Empty(t, early, "a healthy disk")
		save(2, time.Second)
		require.Equal(t, []pb.Message{read}, early)
		save(3, time.Second)
		require.Len(t, early, 1, "a term that is not durable yet")
	})
}

func TestPacerRepeatsHeartbeatsWithinBounds(t *testing.T) {
	for name, tc := range map[string]struct{ trickle, want int }{ // in election timeouts
		"bytes stop":     {2, 2 + trickleMemory},
		"bytes continue": {2 * heldUpMax, heldUpMax},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newPacer(&Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}, nil)
				p.add(1, 1)
				p.beginSave(0, []pb.Update{{ShardID: 1, ReplicaID: 1, State: pb.State{Term: 2}}})
				p.endSave(0)
				p.incoming("peer:1", []pb.Message{{Type: pb.Heartbeat, ShardID: 1, From: 2, To: 1, Term: 2}})
				repeated := 0
				for i := range 2 * heldUpMax {
					if i <= tc.trickle {
						p.trickle("peer:1")
					}
					p.trickle("other:1")
					time.Sleep(p.timeout)
					messages, _ := p.extend(time.Now())
					repeated += len(messages)
				}
				require.InDelta(t, tc.want, repeated, 1)
			})
		})
	}
}

// The follower that lags keeps receiving slow frames, and the other follower needs its vote.
func TestHungLeaderIsReplacedDuringACatchUp(t *testing.T) {
	withLeader(t, func(t *testing.T, c *cluster, leader *member, propose func(int32, int) *PendingAppend) {
		const batches = 16
		lagging := fmt.Sprintf("node%d", leader.id%3+1)
		c.net.Slow(fmt.Sprintf("node%d", leader.id), lagging, faultnet.Conditions{BytesPerSecond: 100_000})
		c.produce(100, 0, batches, 250_000)
		leader.disk.HangSync()
		defer leader.disk.Repair()
		propose(batches, 1)
		time.Sleep(10 * time.Second)
		require.True(t, slices.ContainsFunc(c.nodes, func(m *member) bool { return m != leader && m.data.IsLeader() }))
	})
}

func TestPacerBreaksTiesOfPreVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const self, fsync = 2, 700 * time.Millisecond
		p := newPacer(&Config{Tick: DefaultTick, ElectionTicks: DefaultElectionTicks}, nil)
		p.add(1, self)
		grant := func(to, term uint64) []pb.Message {
			return []pb.Message{{Type: pb.RequestPreVoteResp, ShardID: 1, To: to, Term: term}}
		}
		campaignsAfterGrant := func(to, term uint64) bool {
			sent := grant(to, term)
			p.breakTies([]pb.Update{{ShardID: 1, ReplicaID: self, Messages: sent}})
			require.Equal(t, grant(to, term), sent)
			return len(p.dropYielded(grant(self, term))) == 1
		}
		require.True(t, campaignsAfterGrant(1, 2), "a healthy disk")
		p.beginSave(0, nil)
		time.Sleep(fsync)
		p.endSave(0)
		require.True(t, campaignsAfterGrant(3, 3), "a higher id")
		require.False(t, campaignsAfterGrant(1, 3))
		time.Sleep(savesPerRound * fsync)
		require.True(t, campaignsAfterGrant(1, 3), "the lower id has had its round")

		late := grant(3, 4)
		p.breakTies([]pb.Update{{ShardID: 1, ReplicaID: self, State: pb.State{Term: 4, Vote: self}, Messages: late}})
		require.Zero(t, late[0].To, "the grant of a candidate")
	})
}
