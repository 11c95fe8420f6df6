// Package history records the operations of concurrent log clients and checks the recorded history
// for invariant violations.
//
//	h := history.New(seed)
//	call := h.Begin("producer-1", history.Send{Partition: tp, Producer: "p1", Sequence: 0, Values: []string{"p1-0"}, Idempotent: true})
//	switch m, err := p.ProduceSync(ctx, r); {
//	case err == nil:
//		call.OK(history.Result{Offset: int64(m.Offset)})
//	case definite(err):
//		call.Failed(err)
//	default:
//		call.Unknown(err)
//	}
//	h.Replica(history.Replica{Name: "node1", Partition: tp, ...}) // at the end, for each replica
//	if err := h.Check().Err(); err != nil {
//		t.Fatal(err)
//	}
//
// An Op is one client call: an Action, its start and end times, and its Outcome. If the client
// cannot tell what happened, after a broken connection or a timeout, the outcome is Unknown: the
// call may have taken effect, may take effect later, or never. Recording such a call as Failed
// makes the checks wrongly blame the log.
//
// # Workload requirements
//
// Each value must belong to one Send, or to several with the same Producer and Sequence, which are
// attempts of one send. A value that is read thus identifies its send. A topic that is deleted and
// recreated gets a new name in the history; see [Incarnation]. Each client is one consumer, so its
// Read and Seek calls must not overlap. Use a name passed to CreateTopic for only a few hundred
// calls, and stop after a few changes of unknown outcome, because the model checker tries each of
// those at every point in time.
//
// # Checks
//
// Invariants lists the invariants by number. Each check is sound: a reported violation is real
// regardless of unrecorded events. An empty history passes every check, so tests should also assert
// on the counts in Report.
//
// A partition's appends, reads and end offsets are checked for linearizability twice: by offset
// order, which is fast and identifies the conflicting calls, and by the model checker porcupine.
//
// Porcupine also checks topic creation and deletion. A node's view of another node's changes may be
// stale, so the check requires only what nodes guarantee: read-your-writes and monotonic reads.
//
// A History is safe for concurrent use.
package history
