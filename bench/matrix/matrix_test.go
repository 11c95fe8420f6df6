package matrix

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"testing/synctest"
	"text/tabwriter"
	"time"
)

var selection = flag.String("matrix", "", "run the matching cells of the matrix")

// A workload times one feature.
type workload struct {
	name string
	// floor names the workload to compare with, and is "" for a floor.
	floor string
	// rows is how many operations of the floor one of this workload costs at best, if they cannot share a round trip. 0 means 1.
	rows int
	// only limits the workload to real or to virtual time, unless it is 0.
	only clock
	// run returns the time of one operation.
	run func(*env) time.Duration
}

type clock int

const (
	realTime clock = iota + 1
	virtualTime
)

// A site is an interface through which users call leat.
type site struct {
	name      string
	clock     clock
	open      func(*env)
	workloads []workload
}

// cell is one result.
type cell struct {
	site, feature, floor string
	scale                int
	took, floorTook      time.Duration
}

func (c cell) ratio() float64 { return float64(c.took) / float64(c.floorTook) }

func TestMatrix(t *testing.T) {
	if *selection == "" {
		t.Skip("set -matrix")
	}
	selected, err := regexp.Compile(*selection)
	if err != nil {
		t.Fatal(err)
	}
	var cells []cell
	for _, s := range sites {
		for _, scale := range []int{1, 10} {
			name := fmt.Sprintf("%s/%dx", s.name, scale)
			workloads := slices.DeleteFunc(slices.Clone(s.workloads), func(w workload) bool {
				return w.floor == "" || w.only != 0 && w.only != s.clock || !selected.MatchString(name+"/"+w.name)
			})
			measure := func(t *testing.T) { s.measure(t, scale, workloads, &cells) }
			switch {
			case len(workloads) == 0:
			case s.clock == virtualTime:
				t.Run(name, func(t *testing.T) { synctest.Test(t, measure) })
			default:
				t.Run(name, measure)
			}
		}
	}
	slices.SortStableFunc(cells, func(a, b cell) int { return cmp.Compare(b.ratio(), a.ratio()) })
	out := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(out, "RATIO\tFEATURE\tINTERFACE\tSIZE\tµs\tFLOOR\tµs")
	for _, c := range cells {
		fmt.Fprintf(out, "%.1f\t%s\t%s\t%dx\t%.2f\t%s\t%.2f\n", c.ratio(), c.feature, c.site, c.scale, c.took.Seconds()*1e6, c.floor, c.floorTook.Seconds()*1e6)
	}
	if err := out.Flush(); err != nil {
		t.Fatal(err)
	}
}

// measure runs workloads, each after its floor, and appends their cells.
func (s site) measure(t *testing.T, scale int, workloads []workload, cells *[]cell) {
	e := &env{t: t, ctx: t.Context(), n: 20_000 * scale, calls: 200}
	if s.clock == virtualTime {
		e.n, e.calls, e.virtual = e.n/10, 10, true
	}
	s.open(e)
	for _, w := range workloads {
		floor := s.workloads[slices.IndexFunc(s.workloads, func(f workload) bool { return f.name == w.floor })]
		c := cell{site: s.name, feature: w.name, floor: w.floor, scale: scale, floorTook: floor.run(e), took: w.run(e)}
		if e.virtual && c.floorTook == 0 { // reading a local replica takes no virtual time
			c.floor, c.floorTook = "two round trips for all", 2*roundTrip/time.Duration(e.n)
		}
		if w.rows > 1 && s.clock == realTime {
			c.floor, c.floorTook = fmt.Sprintf("%d × %s", w.rows, w.floor), time.Duration(w.rows)*c.floorTook
		}
		*cells = append(*cells, c)
	}
}

// each returns the median time of a call. The first call is not timed.
func (e *env) each(call func(i int)) time.Duration {
	const patience = time.Second // ends the calls early
	call(0)
	var times []time.Duration
	for began := time.Now(); len(times) < 3 || len(times) < e.calls && time.Since(began) < patience; {
		times = append(times, per(1, func() { call(len(times) + 1) }))
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// per returns the time of fn, divided by the number of its operations.
func per(operations int, fn func()) time.Duration {
	began := time.Now()
	fn()
	return time.Since(began) / time.Duration(operations)
}

// until returns the time that loop takes for each of n operations. loop must run until its context ends, and call done after each.
func (e *env) until(n int, loop func(ctx context.Context, done func()) error) time.Duration {
	ctx, cancel := context.WithCancel(e.ctx)
	defer cancel()
	operations, ended := make(chan struct{}, n), make(chan error, 1)
	took := per(n, func() {
		go func() {
			ended <- loop(ctx, func() {
				select {
				case operations <- struct{}{}:
				default:
				}
			})
		}()
		for range n {
			select {
			case <-operations:
			case err := <-ended:
				e.t.Fatalf("the loop has ended early: %v", err)
			}
		}
	})
	cancel()
	<-ended
	return took
}
