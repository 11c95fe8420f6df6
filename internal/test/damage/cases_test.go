package damage

import (
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/leatlog/leat/internal/test/testenv"
)

// A testCase is one combination of place, fault, finder and topology.
type testCase struct {
	Name string
	// Group is the same for the cases that differ only in their fault, or in the fsync of their crash. If one of
	// them cannot exist, neither can those that follow it.
	Group   string
	Image   imageKey
	Targets []target
	Price   price
	Fault   string
	Finder  string
	// SafetyOnly is set for two faults from which the cluster need not recover.
	SafetyOnly bool
	// CrashAt is the fsync of the salvage at which the first damaged node crashes, or 0.
	CrashAt         int
	UnsyncedPercent int
	// Unsampled is set for all but one of the crashes of a salvage, which would otherwise fill a sample.
	Unsampled bool
}

// A topology selects the damaged nodes.
type topology struct {
	name     string
	replicas int // as in imageKey
	// follower is set if the first damaged node does not lead the file's shard.
	follower bool
	// second returns the file to damage on a second node, or nil if the combination cannot exist.
	second func(first *file, files []file) *file
	// gateCases is the size of the gate's sample.
	gateCases int
}

var topologies = []topology{
	{name: "standalone", gateCases: 60},
	{name: "only", replicas: 1, gateCases: 1},
	{name: "leader", replicas: 3, gateCases: 1},
	{name: "follower", replicas: 3, follower: true, gateCases: 1},
	{name: "two-shards", replicas: 3, second: inOtherShard, gateCases: 1},
	{name: "same-shard", replicas: 3, second: inSameShard, gateCases: 1},
}

func inOtherShard(first *file, files []file) *file {
	return firstFile(files, func(f *file) bool { return f.Row == "index-L6" && !sharesShard(f, first) })
}

func inSameShard(first *file, files []file) *file {
	return firstFile(files, func(f *file) bool {
		return f.Row == first.Row && len(f.Data) > 0 && slices.Equal(f.Shards, first.Shards)
	})
}

func firstFile(files []file, ok func(*file) bool) *file {
	for i := range files {
		if ok(&files[i]) {
			return &files[i]
		}
	}
	return nil
}

func sharesShard(a, b *file) bool {
	return slices.ContainsFunc(a.Shards, func(s uint64) bool { return slices.Contains(b.Shards, s) })
}

// rows returns the rows whose files exist in the topology.
func (tp topology) rows() []row {
	return slices.DeleteFunc(allRows(), func(r row) bool {
		return r.absent != "" || r.cluster && tp.replicas == 0 || r.encrypted && testenv.Keys() == nil
	})
}

// A victim is a file of a node.
type victim struct {
	node int
	*file
}

// victims returns the files of a row, each on the node that the topology damages.
func (tp topology) victims(img *image, r row) (victims []victim) {
	for i, files := range img.Nodes {
		for j := range files {
			f := &files[j]
			// A file that belongs to no shard counts as one of the topic events.
			shard := img.EventsShard
			if len(f.Shards) > 0 {
				shard = f.Shards[0]
			}
			node := img.Leaders[shard]
			if tp.follower {
				node = node%3 + 1
			}
			if f.Row == r.name && (tp.replicas == 0 || node == i+1) {
				victims = append(victims, victim{i + 1, f})
			}
		}
	}
	if r.alike && len(victims) > 1 {
		return victims[:1]
	}
	return victims
}

// cases returns the cases of a row. A standalone Log has them for each file. A cluster costs more, so the seed selects one
// file for each part and finder. Only such files have the cases with a crash.
func (tp topology) cases(img *image, r row) (cases []testCase) {
	victims := tp.victims(img, r)
	for i, v := range victims {
		for _, p := range v.Parts {
			var rivals []int // the files that have this part
			for j, other := range victims {
				if slices.ContainsFunc(other.Parts, func(q part) bool { return q.Name == p.Name }) {
					rivals = append(rivals, j)
				}
			}
			for _, f := range finders {
				selected := rivals[hash(tp.name, r.name, p.Name, f.name)%uint64(len(rivals))] == i
				if tp.replicas > 0 && !selected || tp.replicas == 0 && f.cluster {
					continue
				}
				place := fmt.Sprintf("%s/%s.%d/%s", tp.name, r.name, i+1, p.Name)
				for _, c := range tp.faultCases(img, r, v, p, place, f.name) {
					cases = append(cases, c)
					if selected && p == v.Parts[0] {
						cases = append(cases, tp.crashCases(c)...)
					}
				}
			}
		}
	}
	return cases
}

// faultCases returns the cases of one place and finder.
func (tp topology) faultCases(img *image, r row, v victim, p part, place, finder string) (cases []testCase) {
	c := testCase{Group: place + "/" + finder, Image: imageKey{tp.replicas, r.killed}, Price: v.Price, Finder: finder,
		Targets: []target{{v.node, v.Path, p.Offset}}}
	if tp.second != nil {
		node := v.node%3 + 1
		f := tp.second(v.file, img.Nodes[node-1])
		if f == nil {
			return nil
		}
		same := max(slices.IndexFunc(f.Parts, func(q part) bool { return q.Name == p.Name }), 0)
		c.Targets = append(c.Targets, target{node, f.Path, f.Parts[same].Offset})
		// A node that loses its directory loses all of its shards.
		c.SafetyOnly = v.Price == directory || v.Price != holes && sharesShard(f, v.file)
	}
	for _, fault := range faults {
		// The removal of a file is the same for all of its parts.
		if fault == missing && p != v.Parts[0] || fault != missing && len(v.Data) == 0 {
			continue
		}
		c.Fault, c.Name = fault, fmt.Sprintf("%s/%s/%s", place, fault, finder)
		cases = append(cases, c)
	}
	return cases
}

const (
	// fsyncsMax exceeds the number of fsyncs in the salvages of a case, and most cases have at least fsyncsUsual.
	fsyncsMax, fsyncsUsual = 1000, 32
	// clusterCrashStride is the distance between the fsyncs at which a cluster node crashes. It salvages its closed directory with
	// the same code as a standalone Log, which crashes at every fsync.
	clusterCrashStride = 16
)

// crashCases returns the cases that add a crash to c. The seed selects a power loss or a kill for each.
func (tp topology) crashCases(c testCase) (cases []testCase) {
	// A bad sector makes the salvage cut a block, and a missing file makes it cut the file's whole range.
	salvages := c.Finder == "open" && (c.Fault == badSector || c.Fault == missing) && c.Price <= holes
	if !salvages || tp.second != nil || tp.follower {
		return nil
	}
	stride := 1
	if tp.replicas > 0 {
		stride = clusterCrashStride
	}
	name, sampled := c.Name, int(hash(c.Name)%fsyncsUsual)
	c.Group = name + "/crash"
	for i := sampled % stride; i < fsyncsMax; i += stride {
		c.CrashAt, c.Unsampled = i+1, i != sampled
		c.Name = fmt.Sprintf("%s/crash-%d", name, c.CrashAt)
		c.UnsyncedPercent = 100 * int(hash(c.Name)%2)
		cases = append(cases, c)
	}
	return cases
}

// hash returns a number that depends on the seed.
func hash(words ...string) uint64 {
	h := fnv.New64a()
	fmt.Fprint(h, testenv.Seed(), words)
	return h.Sum64() * 0x9e3779b97f4a7c15 >> 32
}
