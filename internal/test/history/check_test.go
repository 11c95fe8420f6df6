package history

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var tp = Partition{Topic: "orders", Number: 0}

// script builds a history by hand. Times are in milliseconds.
type script struct{ *History }

func ms(n int) time.Duration { return time.Duration(n) * time.Millisecond }

func (s script) op(client string, start, end int, a Action, o Outcome, r Result) {
	s.Add(Op{Client: client, Action: a, Start: ms(start), End: ms(end), Outcome: o, Result: r})
}

// sent records an idempotent send. The producer's name is also the client's name.
func (s script) sent(producer string, seq, start, end int, o Outcome, offset int64, values ...string) {
	s.op(producer, start, end, Send{Partition: tp, Producer: producer, Sequence: int64(seq), Values: values, Idempotent: true, Batch: true}, o, Result{Offset: offset})
}

func records(start int64, values ...string) []Record {
	var rs []Record
	for i, v := range values {
		rs = append(rs, Record{start + int64(i), v})
	}
	return rs
}

func (s script) read(client string, start, end int, position int64, values ...string) {
	s.op(client, start, end, Read{Partition: tp, Position: position}, OK, Result{Records: records(position, values...)})
}

func (s script) readCurrent(client string, start, end int, position int64, values ...string) {
	s.op(client, start, end, Read{Partition: tp, Position: position, Current: true}, OK, Result{Records: records(position, values...)})
}

func (s script) end(start, end int, offset int64) {
	s.op("admin", start, end, EndOffset{tp}, OK, Result{Offset: offset})
}

func (s script) trim(start, end int, before int64, o Outcome) {
	s.op("admin", start, end, Trim{tp, before}, o, Result{})
}

func (s script) commit(member string, generation int64, start, end int, offset int64, o Outcome) {
	s.op(member, start, end, Commit{"g", tp, member, generation, offset}, o, Result{})
}

func (s script) committed(start, end int, offset int64) {
	s.op("admin", start, end, Committed{"g", tp}, OK, Result{Offset: offset})
}

func (s script) own(member string, generation int64, at int) {
	s.op(member, at, at, Own{Group: "g", Partition: tp, Member: member, Generation: generation}, OK, Result{})
}

func (s script) described(member string, generation int64, at int) {
	s.op("admin", at, at, Own{Group: "g", Partition: tp, Member: member, Generation: generation, Described: true}, OK, Result{})
}

func (s script) mark(node string, start, end int, offset int64) {
	s.op("nodes", start, end, HighWatermark{tp, node}, OK, Result{Offset: offset})
}

func (s script) create(node string, start, end int, number int64, o Outcome) {
	s.op("topics", start, end, CreateTopic{"t", number, node}, o, Result{})
}

func (s script) delete(node string, start, end int, o Outcome) {
	s.op("topics", start, end, DeleteTopic{"t", node}, o, Result{})
}

func (s script) lookUp(node string, start, end int, number int64) {
	s.op("topics", start, end, LookUp{"t", node}, OK, Result{Offset: number})
}

func (s script) replica(name string, start int64, values ...string) {
	s.Replica(Replica{Name: name, Partition: tp, Start: start, End: start + int64(len(values)), Records: records(start, values...)})
}

// part records a send within a transaction.
func (s script) part(transaction, value string, start, end int, o Outcome, offset int64) {
	s.op(transaction, start, end, Send{Partition: tp, Producer: transaction, Sequence: int64(start), Values: []string{value}, Idempotent: true, Transaction: transaction}, o, Result{Offset: offset})
}

// TestChecks tests each invariant with a valid history and one or more similar invalid ones.
func TestChecks(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		broken []int // violated invariants; nil for a valid history
		do     func(script)
	}{
		{"nothing", nil, func(s script) {}},
		{"transactions", nil, func(s script) {
			s.Declare(tp.Topic, Topic{Transactional: true})
			s.part("t1", "a", 0, 9, OK, 1)
			s.part("t2", "b", 1, 9, Failed, 0)
			s.part("t1", "c", 2, 9, OK, 4)
			s.part("t3", "d", 2, 9, Unknown, 0)
			s.op("r", 10, 11, Read{Partition: tp}, OK, Result{Records: []Record{{1, "a"}, {4, "c"}}})
			s.Replica(Replica{Name: "n1", Partition: tp, End: 8, Records: []Record{{1, "a"}, {4, "c"}}})
		}},
		{"a transaction of which a part is missing", []int{11}, func(s script) {
			s.Declare(tp.Topic, Topic{Transactional: true})
			s.part("t1", "a", 0, 9, Unknown, 0)
			s.part("t1", "b", 1, 9, Unknown, 0)
			s.Replica(Replica{Name: "n1", Partition: tp, End: 8, Records: []Record{{1, "a"}}})
		}},
		{"a transaction that was aborted and read", []int{3}, func(s script) {
			s.Declare(tp.Topic, Topic{Transactional: true})
			s.part("t1", "a", 0, 9, Failed, 0)
			s.op("r", 10, 11, Read{Partition: tp}, OK, Result{Records: []Record{{1, "a"}}})
		}},
		{"a reader that skips a committed record", []int{8}, func(s script) {
			s.Declare(tp.Topic, Topic{Transactional: true})
			s.part("t1", "a", 0, 9, OK, 1)
			s.part("t1", "b", 1, 9, OK, 3)
			s.op("r", 10, 11, Read{Partition: tp}, OK, Result{Records: []Record{{3, "b"}}})
		}},
		{"one value, two sends", []int{0}, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.sent("p", 1, 2, 3, Failed, 0, "a")
		}},
		{"one sequence, two values", []int{0}, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.sent("p", 0, 2, 3, Failed, 0, "b")
		}},

		{"acknowledged and there", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.replica("n1", 0, "a", "b")
			s.replica("n2", 0, "a", "b")
		}},
		{"acknowledged and lost by one replica", []int{1}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.replica("n1", 0, "a", "b")
			s.replica("n2", 0, "a")
		}},
		{"acknowledged and replaced", []int{1, 2, 16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.sent("q", 0, 0, 1, Unknown, 0, "b")
			s.replica("n1", 0, "b")
		}},
		{"acknowledged and trimmed", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.trim(2, 3, 1, OK)
			s.replica("n1", 1, "b")
		}},

		{"two replicas, two values", []int{2, 16}, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.sent("q", 0, 0, 1, Unknown, 0, "b")
			s.replica("n1", 0, "a")
			s.replica("n2", 0, "b")
		}},
		{"two reads, two values", []int{2, 16}, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.sent("q", 0, 0, 1, Unknown, 0, "b")
			s.read("c", 2, 3, 0, "a")
			s.read("d", 4, 5, 0, "b")
		}},
		{"two acknowledgements of an offset", []int{2, 7, 16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.sent("q", 0, 2, 3, OK, 0, "b")
		}},

		{"failed and not there", nil, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.replica("n1", 0)
		}},
		{"failed and read", []int{3}, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.read("c", 2, 3, 0, "a")
		}},
		{"failed and on a replica", []int{3}, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.replica("n1", 0, "a")
		}},
		{"failed first, unknown then", nil, func(s script) {
			s.sent("p", 0, 0, 1, Failed, 0, "a")
			s.sent("p", 0, 2, 3, Unknown, 0, "a")
			s.replica("n1", 0, "a")
		}},
		{"unknown, either way", nil, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.sent("p", 1, 2, 3, Unknown, 0, "b")
			s.replica("n1", 0, "a")
		}},

		{"a retry with its first offset", nil, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.sent("p", 0, 2, 3, OK, 0, "a")
			s.sent("p", 0, 4, 5, OK, 0, "a")
			s.replica("n1", 0, "a")
		}},
		{"a retry that was appended", []int{4}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.sent("p", 0, 2, 3, OK, 1, "a")
		}},
		{"an idempotent send that is there twice", []int{4}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.replica("n1", 0, "a", "a")
		}},
		{"another send that is there twice", nil, func(s script) {
			s.op("p", 0, 1, Send{Partition: tp, Producer: "p", Values: []string{"a"}}, OK, Result{Offset: 1})
			s.replica("n1", 0, "a", "a")
		}},

		{"a late retry that is rejected", nil, func(s script) {
			for i := range 6 {
				s.sent("p", i, 2*i, 2*i+1, OK, int64(i), fmt.Sprint(i))
			}
			s.sent("p", 0, 20, 21, Failed, 0, "0")
			s.sent("p", 1, 22, 23, OK, 1, "1")
		}},
		{"a late retry that is acknowledged", []int{5}, func(s script) {
			for i := range 6 {
				s.sent("p", i, 2*i, 2*i+1, OK, int64(i), fmt.Sprint(i))
			}
			s.sent("p", 0, 20, 21, OK, 0, "0")
		}},
		{"a late retry that is appended", []int{4, 5}, func(s script) {
			for i := range 6 {
				s.sent("p", i, 2*i, 2*i+1, OK, int64(i), fmt.Sprint(i))
			}
			s.sent("p", 0, 20, 21, OK, 6, "0")
		}},

		{"one producer, in order", nil, func(s script) {
			s.sent("p", 0, 0, 10, OK, 0, "a", "b")
			s.sent("p", 1, 1, 9, OK, 2, "c")
		}},
		{"one producer, out of order", []int{6}, func(s script) {
			s.sent("p", 0, 0, 10, OK, 1, "a")
			s.sent("p", 1, 1, 9, OK, 0, "b")
		}},
		{"one producer, out of order where it was read", []int{6}, func(s script) {
			s.sent("p", 0, 0, 10, Unknown, 0, "a")
			s.sent("p", 1, 1, 9, Unknown, 0, "b")
			s.read("c", 11, 12, 0, "b", "a")
		}},

		{"an offset used again, after a crash", []int{2, 7, 16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.sent("p", 1, 2, 3, OK, 1, "b")
			s.sent("q", 0, 4, 5, OK, 1, "c")
		}},
		{"an offset below one that was read", []int{7, 16}, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.op("c", 2, 3, Read{Partition: tp, Position: 5}, OK, Result{Records: records(5, "a")})
			s.sent("q", 0, 4, 5, OK, 3, "c")
		}},
		{"a replica with a hole", []int{7}, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.sent("p", 1, 0, 1, Unknown, 0, "b")
			s.Replica(Replica{Name: "n1", Partition: tp, End: 3, Records: []Record{{0, "a"}, {2, "b"}}})
		}},
		{"a replica that ends behind its records", []int{7}, func(s script) {
			s.Replica(Replica{Name: "n1", Partition: tp, End: 3})
		}},
		{"a compacted replica", nil, func(s script) {
			s.Declare("orders", Topic{Compacted: true})
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.sent("p", 1, 2, 3, OK, 1, "b")
			s.sent("p", 2, 4, 5, OK, 2, "c")
			s.read("c", 6, 7, 0, "a", "b", "c")
			s.Replica(Replica{Name: "n1", Partition: tp, End: 3, Records: []Record{{0, "a"}, {2, "c"}}})
		}},

		{"a consumer", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.op("c", 2, 2, Seek{tp, 0}, OK, Result{})
			s.read("c", 2, 3, 0, "a", "b")
			s.read("c", 4, 5, 2, "c")
			s.read("c", 6, 7, 3)
			s.op("c", 8, 8, Seek{tp, 1}, OK, Result{})
			s.read("c", 9, 10, 1, "b")
			s.op("c", 11, 11, Seek{tp, None}, OK, Result{})
			s.read("c", 12, 13, 0, "a")
		}},
		{"a consumer that skips", []int{8}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.op("c", 2, 3, Read{Partition: tp}, OK, Result{Records: []Record{{0, "a"}, {2, "c"}}})
		}},
		{"a consumer that skips between reads", []int{8}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.read("c", 2, 3, 0, "a")
			s.op("c", 4, 5, Read{Partition: tp, Position: 1}, OK, Result{Records: []Record{{2, "c"}}})
		}},
		{"a consumer that goes back", []int{8}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.read("c", 2, 3, 0, "a", "b")
			s.op("c", 4, 5, Read{Partition: tp, Position: 2}, OK, Result{Records: []Record{{1, "b"}}})
		}},
		{"a consumer that jumps", []int{8}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.read("c", 2, 3, 0, "a")
			s.read("c", 4, 5, 2)
		}},
		{"a consumer over a trim", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.trim(2, 3, 2, Unknown)
			s.op("c", 3, 4, Read{Partition: tp}, OK, Result{Records: []Record{{2, "c"}}})
		}},
		{"a consumer before a trim", []int{8}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.op("c", 3, 4, Read{Partition: tp}, OK, Result{Records: []Record{{2, "c"}}})
			s.trim(5, 6, 2, OK)
		}},

		{"read and there", nil, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.read("c", 0, 1, 0, "a")
			s.replica("n1", 0, "a")
		}},
		{"read and lost", []int{9}, func(s script) {
			s.sent("p", 0, 0, 1, Unknown, 0, "a")
			s.read("c", 0, 1, 0, "a")
			s.replica("n1", 0)
		}},
		{"read before it was sent", []int{7, 9, 16}, func(s script) {
			s.read("c", 0, 1, 0, "a")
			s.sent("p", 0, 2, 3, OK, 0, "a")
		}},

		{"commits", nil, func(s script) {
			s.committed(0, 1, None)
			s.commit("m", 1, 2, 3, 5, OK)
			s.committed(4, 5, 5)
			s.commit("m", 1, 6, 7, 9, Unknown)
			s.committed(8, 9, 5)
			s.committed(10, 11, 9)
			s.commit("m", 1, 12, 13, 11, Failed)
			s.committed(14, 15, 9)
			s.commit("m", 1, 16, 17, 2, OK) // deliberate rewind
			s.committed(18, 19, 2)
		}},
		{"a commit that went back", []int{13}, func(s script) {
			s.commit("m", 1, 0, 1, 5, OK)
			s.commit("m", 1, 2, 3, 9, OK)
			s.committed(4, 5, 5)
		}},
		{"a commit that was lost", []int{13}, func(s script) {
			s.commit("m", 1, 0, 1, 5, OK)
			s.committed(4, 5, None)
		}},
		{"a commit that no client sent", []int{13}, func(s script) {
			s.commit("m", 1, 0, 1, 5, OK)
			s.committed(4, 5, 0)
		}},
		{"a failed commit that happened", []int{13}, func(s script) {
			s.commit("m", 1, 0, 1, 5, Failed)
			s.committed(4, 5, 5)
		}},
		{"a commit that comes and goes", []int{13}, func(s script) {
			s.commit("m", 1, 0, 1, 5, OK)
			s.commit("m", 1, 2, 3, 9, Unknown)
			s.committed(4, 5, 9)
			s.committed(6, 7, 5)
		}},

		{"owners", nil, func(s script) {
			s.own("m1", 1, 0)
			s.commit("m1", 1, 1, 2, 5, OK)
			s.own("m2", 2, 3)
			s.commit("m1", 1, 4, 5, 7, Failed)
			s.commit("m2", 2, 4, 5, 6, OK)
			s.own("m1", 3, 6)
			s.commit("m1", 3, 7, 8, 8, OK)
		}},
		{"two owners", []int{14}, func(s script) {
			s.own("m1", 1, 0)
			s.own("m2", 1, 5)
		}},
		{"owners by the coordinator", nil, func(s script) {
			s.own("m1", None, 0)
			s.described("id1", 1, 1)
			s.own("m2", None, 3)
			s.described("id1", 1, 4) // a stale response
			s.commit("m2", None, 5, 6, 7, OK)
			s.described("id2", 2, 7)
		}},
		{"two owners by the coordinator", []int{14}, func(s script) {
			s.described("id1", 1, 0)
			s.described("id2", 1, 5)
		}},
		{"a stale commit", []int{14}, func(s script) {
			s.own("m1", 1, 0)
			s.own("m2", 2, 3)
			s.commit("m1", 1, 4, 5, 7, OK)
		}},
		{"a stale commit without generations", []int{14}, func(s script) {
			s.own("m1", None, 0)
			s.own("m2", None, 3)
			s.commit("m1", None, 4, 5, 7, OK)
		}},
		{"a commit beside the new owner", nil, func(s script) {
			s.own("m1", None, 0)
			s.commit("m1", None, 1, 4, 7, OK)
			s.own("m2", None, 2)
		}},

		{"equal replicas", nil, func(s script) {
			for _, n := range []string{"n1", "n2"} {
				s.Replica(Replica{Name: n, Partition: tp, Applied: 7, Hash: "x"})
			}
			s.Replica(Replica{Name: "n3", Partition: tp, Applied: 8, Hash: "y"})
		}},
		{"unequal replicas", []int{15}, func(s script) {
			s.Replica(Replica{Name: "n1", Partition: tp, Applied: 7, Hash: "x"})
			s.Replica(Replica{Name: "n2", Partition: tp, Applied: 7, Hash: "y"})
		}},

		{"end offsets", nil, func(s script) {
			s.end(0, 1, 0)
			s.sent("p", 0, 2, 9, OK, 0, "a")
			s.end(3, 4, 0)
			s.end(5, 6, 1)
			s.sent("p", 1, 10, 11, Unknown, 0, "b")
			s.end(12, 13, 1)
			s.end(14, 15, 2)
			s.readCurrent("c", 16, 17, 2)
			s.read("d", 18, 19, 0)
		}},
		{"a stale end offset", []int{16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.end(2, 3, 0)
		}},
		{"end offsets that go back", []int{16}, func(s script) {
			s.sent("p", 0, 0, 9, OK, 0, "a")
			s.end(2, 3, 1)
			s.end(4, 5, 0)
		}},
		{"an end offset ahead of its time", []int{16}, func(s script) {
			s.end(0, 1, 1)
			s.sent("p", 0, 2, 3, OK, 0, "a")
		}},
		{"a stale read of the leader", []int{16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.readCurrent("c", 2, 3, 0)
		}},
		{"a stale read of a follower", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a")
			s.read("c", 2, 3, 0)
		}},
		{"appends out of their order in time", []int{7, 16}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 1, "a")
			s.sent("q", 0, 2, 3, OK, 0, "b")
		}},

		{"topics", nil, func(s script) {
			s.lookUp("n1", 0, 1, None)
			s.create("n1", 2, 5, 1, OK)
			s.lookUp("n2", 3, 4, 1) // n2 sees the topic before n1 responds
			s.lookUp("n3", 6, 7, None)
			s.delete("n2", 8, 9, Unknown)
			s.lookUp("n1", 10, 11, 1)
			s.create("n1", 12, 13, 2, Unknown)
			s.lookUp("n1", 14, 15, None)
			s.lookUp("n3", 16, 17, 1)
			s.lookUp("n1", 18, 19, 2)
			s.delete("n1", 20, 21, OK)
			s.lookUp("n3", 22, 23, 2)
		}},
		{"a deletion that other nodes see first", nil, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.delete("n1", 2, 9, OK)
			s.lookUp("n2", 3, 4, None)
			s.lookUp("n1", 5, 6, 1)
			s.lookUp("n1", 10, 11, None)
		}},
		{"a topic deleted twice", nil, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.delete("n1", 2, 9, OK)
			s.delete("n2", 3, 4, OK)
			s.lookUp("n1", 10, 11, None)
		}},
		{"a topic unknown to the node that created it", []int{16}, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.lookUp("n1", 2, 3, None)
		}},
		{"a topic that is known and then not", []int{16}, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.lookUp("n2", 2, 3, 1)
			s.lookUp("n2", 4, 5, None)
		}},
		{"a deleted topic that is back", []int{16}, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.delete("n1", 2, 3, OK)
			s.create("n2", 4, 5, 2, Unknown)
			s.lookUp("n1", 6, 7, 1)
		}},
		{"a topic visible before its creation", []int{16}, func(s script) {
			s.lookUp("n2", 0, 1, 1)
			s.create("n1", 2, 3, 1, OK)
		}},
		{"a name that is given twice", []int{16}, func(s script) {
			s.create("n1", 0, 1, 1, OK)
			s.create("n2", 2, 3, 2, OK)
		}},

		{"high watermarks", nil, func(s script) {
			s.sent("p", 0, 0, 9, OK, 0, "a", "b")
			s.mark("n1", 2, 3, 2)
			s.mark("n2", 4, 5, 0) // n2 lags
			s.mark("n1", 6, 8, 2)
			s.end(10, 11, 2)
		}},
		{"a high watermark that goes back", []int{10}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.mark("n1", 2, 3, 2)
			s.mark("n1", 4, 5, 1)
		}},
		{"a high watermark above what is committed", []int{10}, func(s script) {
			s.mark("n1", 0, 1, 1)
			s.sent("p", 0, 2, 3, OK, 0, "a")
		}},
		{"a high watermark above the end", []int{10}, func(s script) {
			s.mark("n1", 0, 1, 1)
			s.end(2, 3, 0)
		}},
		{"a high watermark above a replica", []int{10}, func(s script) {
			s.mark("n1", 0, 1, 1)
			s.replica("n2", 0)
		}},

		{"a value that no client sent", []int{17}, func(s script) { s.read("c", 0, 1, 0, "?") }},
		{"a value of another partition", []int{17}, func(s script) {
			s.op("p", 0, 1, Send{Partition: Partition{"orders", 1}, Producer: "p", Values: []string{"a"}}, OK, Result{})
			s.read("c", 2, 3, 0, "a")
		}},

		{"progress after a heal", nil, func(s script) {
			s.op("nemesis", 0, 0, Fault{"cut"}, OK, Result{})
			s.sent("p", 0, 0, 100, Unknown, 0, "a")
			s.op("nemesis", 100, 100, Heal{ms(50)}, OK, Result{})
			s.sent("p", 1, 120, 140, OK, 0, "b")
			s.sent("p", 2, 160, 300, OK, 1, "c")
		}},
		{"no progress after a heal", []int{19}, func(s script) {
			s.op("nemesis", 100, 100, Heal{ms(50)}, OK, Result{})
			s.sent("p", 0, 90, 120, Unknown, 0, "a")
			s.sent("p", 1, 120, 200, OK, 0, "b")
		}},
		{"a call that never ends after a heal", []int{19}, func(s script) {
			s.op("nemesis", 100, 100, Heal{ms(50)}, OK, Result{})
			s.Add(Op{Client: "c", Action: Read{Partition: tp}, Start: ms(90), End: Never})
		}},
		{"a fault soon after a heal", nil, func(s script) {
			s.op("nemesis", 100, 100, Heal{ms(50)}, OK, Result{})
			s.op("nemesis", 130, 130, Fault{"cut"}, OK, Result{})
			s.sent("p", 0, 110, 300, Unknown, 0, "a")
		}},
		{"drained", nil, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.trim(1, 2, 1, OK)
			s.read("c1", 2, 3, 1, "b")
			s.read("c2", 2, 3, 2, "c")
			s.op("main", 4, 4, Drained{Readers: []string{"c1", "c2"}}, OK, Result{})
			s.sent("p", 1, 5, 6, OK, 3, "d")
		}},
		{"not drained", []int{19}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b", "c")
			s.read("c1", 2, 3, 0, "a", "b")
			s.read("other", 2, 3, 2, "c")
			s.op("main", 4, 4, Drained{Readers: []string{"c1", "c2"}}, OK, Result{})
		}},

		{"removed without a request", []int{20}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.trim(2, 3, 2, Failed)
			s.replica("n1", 1, "b")
		}},
		{"removed by retention", nil, func(s script) {
			s.Declare("orders", Topic{Retained: true})
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.replica("n1", 1, "b")
		}},
		{"not removed", []int{20}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.trim(2, 3, 1, OK)
			s.replica("n1", 0, "a", "b")
		}},
		{"read after it was removed", []int{20}, func(s script) {
			s.sent("p", 0, 0, 1, OK, 0, "a", "b")
			s.trim(2, 3, 1, OK)
			s.readCurrent("c", 4, 5, 0, "a")
		}},
		{"a recreated topic shows old records", []int{20}, func(s script) {
			old := Partition{Incarnation("orders", 0), 0}
			again := Partition{Incarnation("orders", 1), 0}
			s.op("p", 0, 1, Send{Partition: old, Producer: "p", Values: []string{"a"}}, OK, Result{})
			s.op("c", 2, 3, Read{Partition: again}, OK, Result{Records: records(0, "a")})
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			h := New(7)
			tt.do(script{h})
			r := h.Check()
			require.Equal(t, tt.broken, r.Broken(), "%v", r.Err())
			if tt.broken == nil {
				require.NoError(t, r.Err())
			} else {
				require.ErrorContains(t, r.Err(), "seed 7")
			}
		})
	}
}

// Only the model checker checks topics, so its timeout must be reported as a violation.
func TestTopicCheckTimeoutIsViolation(t *testing.T) {
	t.Parallel()
	s := script{New(1)}
	s.pieceTime = time.Millisecond
	for number := range int64(40) { // all concurrent
		s.create("n1", 0, 1, number, Unknown)
		s.delete("n2", 0, 1, Unknown)
	}
	s.lookUp("n1", 2, 3, 1000)
	require.Equal(t, []int{0}, s.Check().Broken())
}

// TestReport checks the text of a report.
func TestReport(t *testing.T) {
	t.Parallel()
	h := New(99)
	s := script{h}
	s.sent("p", 0, 1, 2, OK, 0, "a", "b", "c", "d", "e", "f", "g")
	s.replica("node2", 0)
	r := h.Check()
	require.Len(t, r.Violations, 7)
	require.Equal(t, `history of seed 99: 7 violations
invariant 1, an acknowledged record is readable at its acknowledged offset: orders/0 offset 0, acknowledged as "a", is missing on replica node2, which holds [0, 0)
    [0.001000s .. 0.002000s] p: send 7 values, "a" to "g", to orders/0 as idempotent producer p sequence 0: ok at offset 0`,
		r.Err().Error()[:len(r.Err().Error())-len(rest(r.Err().Error(), 3))])
	require.ErrorContains(t, r.Err(), "\ninvariant 1: 2 more")
	require.Contains(t, r.String(), "seed 99: 7 violations; 1 of 1 sends acknowledged")
}

// rest returns the suffix of s that starts at the end of its n-th line.
func rest(s string, n int) string {
	for i, c := range s {
		if c == '\n' {
			if n--; n == 0 {
				return s[i:]
			}
		}
	}
	return ""
}

func TestRecording(t *testing.T) {
	t.Parallel()
	h := New(1)
	send := Send{Partition: tp, Producer: "p", Values: []string{"a"}}
	ok := h.Begin("p", send)
	failed := h.Begin("q", EndOffset{tp})
	unknown := h.Begin("r", Committed{"g", tp})
	h.Begin("s", Trim{tp, 3})
	h.Begin("t", Admin{"remove node 3"}).Unknown(fmt.Errorf("no answer"))
	h.Note("n", Fault{"cut"})
	unknown.Unknown(fmt.Errorf("connection lost"))
	failed.Failed(fmt.Errorf("refused"))
	ok.OK(Result{Offset: 5})
	ops := h.Ops()
	require.Len(t, ops, 6)
	require.True(t, slices.IsSortedFunc(ops, func(a, b Op) int { return int(a.Start - b.Start) }))
	byClient := map[string]Op{}
	for _, o := range ops {
		require.LessOrEqual(t, o.Start, o.End)
		byClient[o.Client] = o
	}
	require.Equal(t, OK, byClient["p"].Outcome)
	require.EqualValues(t, 5, byClient["p"].Result.Offset)
	require.GreaterOrEqual(t, byClient["p"].End, byClient["r"].End)
	require.Contains(t, byClient["q"].String(), "end offset of orders/0: failed: refused")
	require.Contains(t, byClient["r"].String(), "unknown: connection lost")
	require.Contains(t, byClient["s"].String(), "never] s: trim orders/0 before 3: unknown")
	require.Contains(t, byClient["t"].String(), "t: remove node 3: unknown: no answer")
	require.Equal(t, "orders#2/0", Partition{Incarnation("orders", 2), 0}.String())
}
