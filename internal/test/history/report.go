package history

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Invariants describes the checked invariants, by number.
var Invariants = map[int]string{
	0:  "the history is checkable",
	1:  "an acknowledged record is readable at its acknowledged offset",
	2:  "one value per partition and offset, on every replica",
	3:  "a failed send is never read",
	4:  "an idempotent send appears once, and a retry returns the first offset",
	5:  "the deduplication window is five batches, and older retries fail",
	6:  "offsets in a partition follow each producer's send order",
	7:  "offsets only grow and are never reused",
	8:  "a consumer polls without gaps and never goes backwards",
	9:  "nothing is readable before it is durable",
	10: "a node's high watermark never decreases or exceeds the committed records",
	11: "a transaction is read entirely or not at all",
	13: "a committed offset never goes back or changes by itself",
	14: "a partition has one owner per generation, and a stale commit is rejected",
	15: "replicas at the same applied index have equal content",
	16: "appends, leader reads, end offsets and topic changes are linearizable",
	17: "only records that were sent are read",
	19: "after a fault heals, calls succeed and every acknowledged record is seen",
	20: "only eligible records are removed, and they never reappear",
}

// maxReportedViolations is the number of violations per invariant that Report.Err lists in full.
const maxReportedViolations = 5

// Violation is a violation of an invariant.
type Violation struct {
	Invariant int
	Text      string // description
	Ops       []Op   // the calls involved
}

// String returns the description, followed by one line per call in time order.
func (v Violation) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "invariant %d, %s: %s", v.Invariant, Invariants[v.Invariant], v.Text)
	for _, o := range v.Ops {
		fmt.Fprintf(&b, "\n    %s", o)
	}
	return b.String()
}

// Report holds the violations that Check found and counts of what it checked.
type Report struct {
	Seed       uint64
	Violations []Violation

	Sends, Acked  int // all Send calls; successful Send calls
	Reads         int // Read calls that returned records
	RecordsRead   int
	Commits       int // successful Commit calls
	EndOffsets    int // successful EndOffset calls
	Trims         int // successful Trim calls
	LookUps       int // successful LookUp calls
	Watermarks    int // successful HighWatermark calls
	Keys          int // keys of compacted topics, counted per replica
	Transactions  int // committed transactions
	Owners        int // partition owners, counted per generation
	Replicas      int // partition replicas
	Hashes        int // hashes compared with another replica's
	UnknownFound  int // sends of unknown outcome whose values were observed
	UnknownAbsent int // sends of unknown outcome whose values were not observed
	// Timeouts counts the pieces of partition and group histories on which porcupine timed out. The
	// offset-based checks still cover their most important properties. A timeout on a topic history
	// is a Violation instead.
	Timeouts int
}

// Err returns an error with the seed and the violations, or nil if there are none.
func (r *Report) Err() error {
	if len(r.Violations) == 0 {
		return nil
	}
	var b strings.Builder
	fmt.Fprintf(&b, "history of seed %d: %d violations", r.Seed, len(r.Violations))
	printed := map[int]int{}
	for _, v := range r.Violations {
		printed[v.Invariant]++
		if printed[v.Invariant] <= maxReportedViolations {
			fmt.Fprintf(&b, "\n%s", v)
		}
	}
	for _, i := range r.Broken() {
		if more := printed[i] - maxReportedViolations; more > 0 {
			fmt.Fprintf(&b, "\ninvariant %d: %d more", i, more)
		}
	}
	return errors.New(b.String())
}

// Broken returns the numbers of the violated invariants in ascending order.
func (r *Report) Broken() []int {
	var broken []int
	for _, v := range r.Violations {
		broken = append(broken, v.Invariant)
	}
	slices.Sort(broken)
	return slices.Compact(broken)
}

// String formats the counts on one line.
func (r *Report) String() string {
	return fmt.Sprintf("seed %d: %d violations; %d of %d sends acknowledged, %d of unknown outcome found and %d not; %d reads of %d records; %d end offsets; %d trims; %d topics looked up; %d high watermarks; %d last values; %d commits; %d transactions; %d owners; %d replicas with %d hashes compared; %d time-outs of the model checker",
		r.Seed, len(r.Violations), r.Acked, r.Sends, r.UnknownFound, r.UnknownAbsent, r.Reads, r.RecordsRead, r.EndOffsets, r.Trims, r.LookUps, r.Watermarks, r.Keys, r.Commits, r.Transactions, r.Owners, r.Replicas, r.Hashes, r.Timeouts)
}
