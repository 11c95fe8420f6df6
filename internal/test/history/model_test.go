package history

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

// TestOutOfOrderMatchesPorcupine compares the offset-order check with the model checker on random
// partition events.
func TestOutOfOrderMatchesPorcupine(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(5, 5))
	wrong := 0
	for run := range 20_000 {
		var events []event
		taken := map[int64]bool{}
		for range 1 + rng.IntN(7) {
			start := time.Duration(rng.IntN(12))
			e := event{kind: eventKind(rng.IntN(4)), offset: rng.Int64N(5), start: start, end: start + time.Duration(rng.IntN(8))}
			if e.kind == appended && rng.IntN(6) == 0 {
				e.end = Never
			}
			if e.kind == appended && taken[e.offset] {
				continue
			}
			taken[e.offset] = taken[e.offset] || e.kind == appended
			events = append(events, e)
		}
		// Like porcupine's model, the offset-order check uses only reads of appended offsets.
		slices.SortStableFunc(events, func(a, b event) int { return int(a.start - b.start) })
		a, b, found := outOfOrder(events)
		right := porcupine.CheckOperations(partitionModel(), operations(events))
		require.Equal(t, right, !found, "run %d: %+v: %+v, %+v", run, events, a, b)
		if found {
			wrong++
			require.Greater(t, b.start, a.end, "run %d", run)
		}
	}
	require.Greater(t, wrong, 4000, "too few invalid histories")
	require.Less(t, wrong, 16_000, "too few valid histories")
}

// simulation models a correct log whose clients lose responses.
type simulation struct {
	*History
	rng       *rand.Rand
	now       time.Duration
	log       []string // by offset
	start     int64
	committed int64
	topics    []int64        // all incarnations of the topic name
	known     map[string]int // each node's position in topics
	lost      int            // number of topic changes of unknown outcome
	marks     map[string]int64
}

// call records a call that takes effect between its begin and its end.
func (s *simulation) call(client string, a Action, o Outcome, do func() Result) {
	begin := s.now
	s.now += time.Duration(1 + s.rng.IntN(1000))
	r := do()
	s.now += time.Duration(1 + s.rng.IntN(1000))
	// Widen the call's interval so that calls overlap.
	op := Op{Client: client, Action: a, Start: max(0, begin-time.Duration(s.rng.IntN(3000))), End: s.now + time.Duration(s.rng.IntN(3000)), Outcome: o}
	if o == OK {
		op.Result = r
	} else {
		op.Err = "lost"
	}
	s.Add(op)
}

// simulate returns a valid history.
func simulate(seed uint64) *simulation {
	s := &simulation{History: New(seed), rng: rand.New(rand.NewPCG(seed, 0)), committed: None, topics: []int64{None}, known: map[string]int{}, marks: map[string]int64{}}
	sequence := map[string]int64{}
	position := map[string]int64{}
	last := map[string]time.Duration{} // a consumer's calls do not overlap
	for range 300 {
		switch s.rng.IntN(11) {
		case 0, 1, 2:
			p := fmt.Sprintf("p%d", s.rng.IntN(3))
			a := Send{Partition: tp, Producer: p, Sequence: sequence[p], Idempotent: true}
			for i := range 1 + s.rng.IntN(3) {
				a.Values = append(a.Values, fmt.Sprintf("%s-%d-%d", p, sequence[p], i))
			}
			sequence[p]++
			outcome := []Outcome{OK, OK, OK, Unknown, Failed}[s.rng.IntN(5)]
			arrives := outcome == OK || (outcome == Unknown && s.rng.IntN(2) == 0)
			at := int64(len(s.log))
			s.call(p, a, outcome, func() Result {
				if arrives {
					s.log = append(s.log, a.Values...)
				}
				return Result{Offset: at}
			})
			if arrives && s.rng.IntN(2) == 0 {
				s.call(p, a, OK, func() Result { return Result{Offset: at} })
			}
		case 3, 4:
			c := fmt.Sprintf("c%d", s.rng.IntN(2))
			at := max(position[c], s.start)
			end := at + s.rng.Int64N(int64(len(s.log))-at+1) // the replica may lag
			op := Op{Client: c, Action: Read{Partition: tp, Position: position[c]}, Outcome: OK}
			op.Start = max(last[c], s.now)
			s.now += 100
			op.End = max(op.Start, s.now) + 1
			last[c] = op.End
			op.Result.Records = records(at, s.log[at:end]...)
			if len(op.Result.Records) > 0 {
				position[c] = end
			}
			s.Add(op)
		case 5:
			s.call("admin", EndOffset{tp}, OK, func() Result { return Result{Offset: int64(len(s.log))} })
		case 6:
			offset := s.rng.Int64N(1000)
			s.call("m", Commit{"g", tp, "m", None, offset}, OK, func() Result { s.committed = offset; return Result{} })
			s.call("m", Committed{"g", tp}, OK, func() Result { return Result{Offset: s.committed} })
		case 7:
			if s.rng.IntN(5) == 0 && int64(len(s.log)) > s.start+40 {
				before := s.start + s.rng.Int64N(20)
				s.call("admin", Trim{tp, before}, OK, func() Result { s.start = before; return Result{} })
			}
		case 8:
			node := s.node()
			s.call("nodes", HighWatermark{tp, node}, OK, func() Result {
				s.marks[node] += s.rng.Int64N(int64(len(s.log)) - s.marks[node] + 1)
				return Result{Offset: s.marks[node]}
			})
		case 9:
			if s.rng.IntN(3) == 0 && s.lost < 3 { // porcupine must try each at every point in time
				s.lost++
				s.changeTopic(Unknown)
			} else {
				s.changeTopic(OK)
			}
		case 10:
			node := s.node()
			s.call("topics", LookUp{"t", node}, OK, func() Result {
				s.known[node] += s.rng.IntN(len(s.topics) - s.known[node])
				return Result{Offset: s.topics[s.known[node]]}
			})
		}
	}
	return s
}

func (s *simulation) node() string { return fmt.Sprintf("n%d", s.rng.IntN(3)) }

// changeTopic creates the topic, or deletes it if it exists. With an unknown outcome, the change
// may have no effect.
func (s *simulation) changeTopic(o Outcome) {
	node := s.node()
	a, to := Action(DeleteTopic{"t", node}), int64(None)
	if s.topics[len(s.topics)-1] == None {
		to = int64(s.now)
		a = CreateTopic{"t", to, node}
	}
	s.call("topics", a, o, func() Result {
		if o == OK || s.rng.IntN(2) == 0 {
			s.topics = append(s.topics, to)
			s.known[node] = len(s.topics) - 1
		}
		return Result{}
	})
}

// addCompacted writes keys to a compacted partition and adds a replica from which compaction
// removed some values. If wrong is set, the replica also lacks the last value of one key.
func (s *simulation) addCompacted(wrong bool) {
	state := Partition{Topic: "state"}
	s.Declare(state.Topic, Topic{Compacted: true})
	last := map[string]int64{}
	var all []Record
	for i := range int64(40) {
		key := fmt.Sprint("k", s.rng.IntN(5))
		value := fmt.Sprintf("%s=%d", key, i)
		s.call("w", Send{Partition: state, Producer: "w", Sequence: i, Key: key, Values: []string{value}, Idempotent: true}, OK, func() Result { return Result{Offset: i} })
		last[key] = i
		all = append(all, Record{i, value})
	}
	lost := slices.Sorted(maps.Values(last))[s.rng.IntN(len(last))]
	s.Replica(Replica{Name: "n1", Partition: state, End: 40, Records: slices.DeleteFunc(all, func(r Record) bool {
		key, _, _ := strings.Cut(r.Value, "=")
		return r.Offset != last[key] && s.rng.IntN(2) == 0 || wrong && r.Offset == lost
	})})
}

func (s *simulation) addReplicas(change func([]Record) []Record) {
	whole := records(s.start, s.log[s.start:]...)
	s.Replica(Replica{Name: "n1", Partition: tp, Start: s.start, End: int64(len(s.log)), Records: whole})
	s.Replica(Replica{Name: "n2", Partition: tp, Start: s.start, End: int64(len(s.log)), Records: change(slices.Clone(whole))})
}

// TestValidHistories checks that a correct log yields no violations despite lost responses, lagging
// readers and overlapping calls.
func TestValidHistories(t *testing.T) {
	t.Parallel()
	for seed := range uint64(60) {
		s := simulate(seed)
		s.addReplicas(func(r []Record) []Record { return r })
		s.addCompacted(false)
		r := s.Check()
		require.NoError(t, r.Err())
		require.Positive(t, r.Acked)
		require.Positive(t, r.RecordsRead)
		require.Positive(t, r.EndOffsets)
		require.Positive(t, r.Commits)
		require.Positive(t, r.LookUps)
		require.Positive(t, r.Watermarks)
		require.Positive(t, r.Keys)
		require.Positive(t, r.UnknownFound+r.UnknownAbsent)
		require.Zero(t, r.Timeouts)
	}
}

// TestInvalidHistories injects one violation into each valid history.
func TestInvalidHistories(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	same := func(r []Record) []Record { return r }
	for _, tt := range []struct {
		name   string
		broken int // an invariant that must be among those violated
		do     func(*simulation)
	}{
		{"a record is missing", 7, func(s *simulation) {
			s.addReplicas(func(r []Record) []Record { i := s.rng.IntN(len(r)); return slices.Delete(r, i, i+1) })
		}},
		{"the last acknowledged record is lost", 1, func(s *simulation) {
			at := int64(len(s.log))
			s.call("last", Send{Partition: tp, Producer: "last", Values: []string{"z"}, Idempotent: true}, OK, func() Result { return Result{Offset: at} })
			s.addReplicas(same)
		}},
		{"two records are swapped", 2, func(s *simulation) {
			s.addReplicas(func(r []Record) []Record {
				i := s.rng.IntN(len(r) - 1)
				r[i].Value, r[i+1].Value = r[i+1].Value, r[i].Value
				return r
			})
		}},
		{"a record is there again at the end", 4, func(s *simulation) {
			s.log = append(s.log, s.log[len(s.log)-1-s.rng.IntN(10)])
			s.addReplicas(same)
		}},
		{"a record was never sent", 17, func(s *simulation) {
			s.log = append(s.log, "?")
			s.addReplicas(same)
		}},
		{"an end offset is old", 16, func(s *simulation) {
			s.call("last", Send{Partition: tp, Producer: "last", Values: []string{"z"}, Idempotent: true}, OK, func() Result {
				s.log = append(s.log, "z")
				return Result{Offset: int64(len(s.log)) - 1}
			})
			s.now += 10_000 // after all calls in flight
			s.call("admin", EndOffset{tp}, OK, func() Result { return Result{Offset: int64(len(s.log)) - 1} })
			s.addReplicas(same)
		}},
		{"a commit is gone", 13, func(s *simulation) {
			s.now += 10_000
			s.call("m", Commit{"g", tp, "m", None, 5000}, OK, func() Result { return Result{} })
			s.now += 10_000
			s.call("m", Committed{"g", tp}, OK, func() Result { return Result{Offset: s.committed} })
		}},
		{"a consumer skips", 8, func(s *simulation) {
			n := int64(len(s.log))
			s.Add(Op{Client: "late", Action: Read{Partition: tp, Position: n - 2}, Start: s.now, End: s.now + 1, Outcome: OK, Result: Result{Records: records(n-1, s.log[n-1])}})
			s.addReplicas(same)
		}},
		{"a high watermark goes back", 10, func(s *simulation) {
			s.log = append(s.log, "z")
			for _, hw := range []int{len(s.log), len(s.log) - 1} {
				s.now += 10_000
				s.call("nodes", HighWatermark{tp, "n1"}, OK, func() Result { return Result{Offset: int64(hw)} })
			}
		}},
		{"a high watermark is ahead", 10, func(s *simulation) {
			s.call("nodes", HighWatermark{tp, "n1"}, OK, func() Result { return Result{Offset: int64(len(s.log)) + 1} })
			s.addReplicas(same)
		}},
		{"a node forgets a topic", 16, func(s *simulation) {
			for _, known := range []int64{1, None} {
				s.now += 10_000
				if known == 1 {
					s.call("topics", CreateTopic{"u", 1, "n1"}, OK, func() Result { return Result{} })
					s.now += 10_000
				}
				s.call("topics", LookUp{"u", "n2"}, OK, func() Result { return Result{Offset: known} })
			}
		}},
		{"compaction removes a last value", 20, func(s *simulation) { s.addCompacted(true) }},
		{"more is removed than was asked for", 20, func(s *simulation) {
			s.start++
			s.addReplicas(same)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for seed := range uint64(20) {
				s := simulate(seed)
				tt.do(s)
				require.Contains(t, s.Check().Broken(), tt.broken, "seed %d", seed)
			}
		})
	}
}

// TestManyOps checks that a long history is checked in pieces without timeouts.
func TestManyOps(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	h := New(1)
	s := script{h}
	const n = 4000
	for i := range n {
		s.sent("p", i, 3*i, 3*i+20, OK, int64(i), fmt.Sprint(i))
		s.commit("m", None, 3*i, 3*i+1, int64(i), OK)
		s.committed(3*i+1, 3*i+2, int64(i))
		if i%10 == 9 {
			s.end(3*i, 3*i+20, int64(i+1))
		}
	}
	begun := time.Now()
	r := h.Check()
	require.NoError(t, r.Err())
	require.Equal(t, n, r.Acked)
	require.Zero(t, r.Timeouts)
	t.Logf("%d calls in %v", len(h.Ops()), time.Since(begun))
}

// TestCallSpanningPieces checks that a call in flight at a piece boundary may observe writes from
// the next piece.
func TestCallSpanningPieces(t *testing.T) {
	t.Parallel()
	h := New(1)
	s := script{h}
	const long, n = pieceOps - 100, pieceOps + 100
	for i := range n {
		if i == long {
			s.committed(3*i, 3*n, n-1)
		}
		s.commit("m", None, 3*i+1, 3*i+2, int64(i), OK)
	}
	s.committed(3*n+1, 3*n+2, n-1)
	require.NoError(t, h.Check().Err())
	s.committed(3*n+3, 3*n+4, 0)
	require.Contains(t, h.Check().Broken(), 13)
}
