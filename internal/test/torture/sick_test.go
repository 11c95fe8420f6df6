package torture

import "time"

// sickMillis is long enough for a node to step aside, and for its members to lose their partitions.
const sickMillis = 10_000

func (r *torture) slowDisk() {
	id := r.leader()
	r.fault("fsyncs of node %d, a leader, take 300 ms", id)
	r.c.Disk(id).SlowSync(300 * time.Millisecond)
	r.hold(sickMillis)
	r.c.Disk(id).Repair()
}

func (r *torture) slowDisks() {
	r.fault("fsyncs of all nodes take 700 ms")
	for _, id := range r.nodes {
		r.c.Disk(id).SlowSync(700 * time.Millisecond)
		defer r.c.Disk(id).Repair()
	}
	r.hold(sickMillis / 2)
}

func (r *torture) cutLink() {
	a, b := r.others(r.randomNode())
	r.fault("the link between nodes %d and %d stays cut", a, b)
	r.c.Network().Partition([]string{r.c.Host(a)}, []string{r.c.Host(b)})
	r.hold(sickMillis)
	r.c.Heal()
}

func (r *torture) flap() {
	id := r.leader()
	r.fault("node %d, a leader, is isolated three times", id)
	for range 3 {
		r.c.Isolate(id)
		r.hold(1500)
		r.c.Rejoin(id)
		r.hold(1500)
	}
}
