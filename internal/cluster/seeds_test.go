package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

const misleadingSeeds = "the seeds would mislead this node"

// startLog collects the log messages of nodes.
type startLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *startLog) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

// take returns the messages since the previous call.
func (l *startLog) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}

// logStarts collects the messages of the nodes that start from now on.
func (i *diskCluster) logStarts() *startLog {
	logged := new(startLog)
	i.alsoTune(func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(logged, nil)) })
	return logged
}

// alsoTune changes the config of the nodes that start from now on.
func (i *diskCluster) alsoTune(change func(*leat.Config)) {
	before := i.tune
	i.tune = func(cfg *leat.Config) {
		if before != nil {
			before(cfg)
		}
		change(cfg)
	}
}

// startAt starts a node with its own disk on a host.
func (c *movingCluster) startAt(id int, host string) error {
	c.hosts[id] = host
	return c.adopt(id)(c.open(id, host, c.disks[id], nil))
}

// adopt returns a function that makes the result of open a node of the cluster.
func (c *movingCluster) adopt(id int) func(*leat.Log, error) error {
	return func(l *leat.Log, err error) error {
		if err == nil {
			c.logs[id] = l
		}
		return err
	}
}

// newSmallCluster returns three nodes that have few shards.
func newSmallCluster(t *testing.T, shards int) *movingCluster {
	c := &movingCluster{diskCluster: newDiskCluster(t, 3, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ShardsPerFactor = shards }),
		hosts: map[int]string{1: "node1", 2: "node2", 3: "node3", 4: "node4"}}
	c.alsoTune(func(cfg *leat.Config) { c.place(cfg, c.hosts[int(replication.ConfigOf(cfg.Cluster).NodeID)]) })
	c.write(1)
	return c
}

// checkServes requires a node to append to the first topic, and to read all its records.
func (c *movingCluster) checkServes(id int) {
	c.t.Helper()
	p, err := c.logs[id].NewProducer()
	require.NoError(c.t, err)
	_, err = p.ProduceSync(c.t.Context(), leat.Record{Topic: c.topics[0]})
	require.NoError(c.t, errors.Join(err, p.Close()))
	require.Len(c.t, readAll(c.t, c.logs[id], c.topics[0], recordsPerWrite+1), recordsPerWrite+1)
}

// decommission removes a node, which may be down.
func (c *movingCluster) decommission(id uint64) {
	c.t.Helper()
	require.NoError(c.t, c.logs[1].DrainNode(c.t.Context(), id))
	require.Eventually(c.t, func() bool { return c.logs[1].RemoveNode(c.t.Context(), id) == nil }, time.Minute, time.Second)
}

// Each case gives all nodes other seeds, and then starts node 3 with each kind of directory, at its own
// address and at new ones.
func TestStartWithOutdatedSeeds(t *testing.T) {
	t.Parallel()
	removeFourth := func(c *movingCluster) {
		require.NoError(c.t, c.start(4))
		c.decommission(4)
		c.stop(4)
	}
	for name, tc := range map[string]struct {
		prepare func(*movingCluster)
		seeds   map[uint64]string // a node adds itself unless it has Join; nil is no seeds at all
		join    bool
		warning string // "" if there is none
		moved   string // the reason that a node cannot move with these seeds, or ""
		empty   string // the error of an empty directory, or ""
	}{
		"own cluster": {seeds: map[uint64]string{1: "node1:7001", 2: "node2:7001"}},
		"none":        {empty: "must list the nodes"},
		"dead": {seeds: map[uint64]string{1: "dead1:7001", 2: "dead2:7001"},
			warning: "node 2 is at node2:7001, not dead2:7001", moved: "no response from node 1 at dead1:7001", empty: "start those nodes, or correct Seeds"},
		"removed": {prepare: removeFourth, seeds: map[uint64]string{4: "node4:7001"}, join: true,
			warning: "node 4 at node4:7001 was removed", empty: "start those nodes, or correct Seeds"},
		"removed and now another cluster": {prepare: func(c *movingCluster) { removeFourth(c); c.reuseAddress(4, "node4") },
			seeds: map[uint64]string{4: "node4:7001"}, join: true, warning: "the seed at node4:7001 belongs to cluster", empty: "correct ClusterID (--cluster-id) or Seeds (--seeds)"},
		"another cluster with the same ids": {prepare: func(c *movingCluster) { c.reuseAddress(1, "other") }, seeds: map[uint64]string{1: "other:7001"},
			warning: "node 1 is at node1:7001, not other:7001", moved: "node 1 at other:7001 (another cluster", empty: "correct ClusterID (--cluster-id) or Seeds (--seeds)"},
		"unknown nodes": {seeds: map[uint64]string{8: "node8:7001"}, join: true,
			warning: "no other seed is a member", empty: "start those nodes, or correct Seeds"},
	} {
		t.Run(name, func(t *testing.T) {
			testenv.GateRuns(t, "removed", "another cluster with the same ids", "unknown nodes")
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSmallCluster(t, 1)
				if tc.prepare != nil {
					tc.prepare(c)
				}
				info, err := c.logs[1].ClusterInfo(t.Context())
				require.NoError(t, err)
				seed := func(seeds map[uint64]string, join bool) func(*leat.Config) {
					return func(cfg *leat.Config) {
						n := replication.ConfigOf(cfg.Cluster)
						n.Seeds, n.Join = make(map[uint64]string), join
						maps.Copy(n.Seeds, seeds)
						if seeds != nil && !join {
							n.Seeds[n.NodeID] = n.RaftAddr
						}
					}
				}
				outdated, corrected := seed(tc.seeds, tc.join), seed(map[uint64]string{1: "node1:7001", 2: "node2:7001"}, false)
				logged := c.logStarts()
				c.alsoTune(outdated)
				start3 := func(host string, change func(*leat.Config)) error {
					c.hosts[3] = host
					return c.adopt(3)(c.open(3, host, c.disks[3], change))
				}

				t.Log("one member restarts")
				c.stop(3)
				stale := c.copyOf(3)
				require.NoError(t, c.start(3))
				if text := logged.take(); tc.warning == "" {
					require.NotContains(t, text, misleadingSeeds)
				} else {
					require.Regexp(t, misleadingSeeds+".*"+tc.warning, text)
				}

				t.Log("all members restart")
				c.stop(1, 2, 3)
				require.NoError(t, c.start(1, 2, 3))

				t.Log("the directory is stale")
				c.stop(3)
				c.disks[3] = stale
				require.NoError(t, c.start(3))
				require.Contains(t, logged.take(), "stale data directory")
				awaitFactor(t, t.Context(), c.logs[3], 3)

				t.Log("the directory is empty")
				c.stop(3)
				c.disks[3].Wipe()
				if tc.empty != "" {
					_, err := c.openWithin(2*time.Second, 3, "node3", c.disks[3], func(cfg *leat.Config) {
						outdated(cfg)
						replication.ConfigOf(cfg.Cluster).ClusterID = info.ID
					})
					require.ErrorContains(t, err, tc.empty)
				}
				require.NoError(t, start3("node3", corrected))
				awaitFactor(t, t.Context(), c.logs[3], 3)

				t.Log("the member moves")
				c.stop(3)
				moving := outdated
				if tc.moved != "" {
					require.ErrorContains(t, c.blocked(3, "c", c.disks[3], outdated), tc.moved)
					moving = corrected
				}
				require.NoError(t, start3("c", moving))

				t.Log("the member moves while another is down")
				c.stop(2, 3)
				require.ErrorContains(t, c.blocked(3, "d", c.disks[3], moving), "stopped at c:7001 and set MovedFrom")
				c.stopped = map[int]string{3: "c"}
				require.NoError(t, start3("d", moving))
				c.checkServes(3)
			})
		})
	}
}

// A config that could not start an empty directory does not stop a member.
func TestMemberStartsWithUnusableSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSmallCluster(t, 1)
		logged := c.logStarts()
		for rule, seeds := range map[string]map[uint64]string{
			"must include node 3":              {1: "node1:7001"},
			"must match the address of node 3": {1: "a:7001", 3: "c:7001"},
		} {
			change := func(cfg *leat.Config) {
				replication.ConfigOf(cfg.Cluster).Seeds = seeds
				require.ErrorContains(t, cfg.Validate(), rule)
			}
			c.stop(3)
			_, err := c.open(3, "node3", faultdisk.New(9), change)
			require.ErrorContains(t, err, rule, "with an empty directory")
			require.NoError(t, c.adopt(3)(c.open(3, "node3", c.disks[3], change)))
			require.Regexp(t, misleadingSeeds+".*"+rule, logged.take())
		}
		c.stop(3)
		_, err := c.open(3, "typo", c.disks[3], func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Seeds = c.seeds })
		require.ErrorContains(t, err, "must match the address of node 3", "a member does not move against its seeds")
	})
}

// Node 4 is configured to join the cluster, but gets the directory of another cluster's node 4.
func TestForeignDirectoryStaysInItsCluster(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		host  string // at which the directory has run
		waits string // "" if the directory is that of a single node, which needs no peer
	}{
		"single node, same address": {host: "node4"},
		"single node, new address":  {host: "old4"},
		"peer down, same address":   {host: "node4", waits: "no response from node 5 at old5:7001 .*to join another cluster, use an empty directory"},
		"peer down, new address":    {host: "old4", waits: "no response from node 5 at old5:7001 .*the peers in cluster"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c, disk := newSmallCluster(t, 1), faultdisk.New(9)
				seeds := map[uint64]string{4: tc.host + ":7001"}
				l, err := c.open(4, tc.host, disk, func(cfg *leat.Config) {
					replication.ConfigOf(cfg.Cluster).Join, replication.ConfigOf(cfg.Cluster).Seeds = false, seeds
				})
				require.NoError(t, err)
				if tc.waits != "" {
					peer, err := c.open(5, "old5", faultdisk.New(8), func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Seeds = seeds })
					require.NoError(t, err)
					time.Sleep(time.Second) // node 5 gets a vote
					require.NoError(t, peer.Close())
				}
				require.NoError(t, l.Close())

				logged := c.logStarts()
				if tc.waits != "" {
					require.Regexp(t, tc.waits, c.blocked(4, "node4", disk, nil).Error())
				} else {
					l, err = c.open(4, "node4", disk, nil)
					require.NoError(t, err)
					require.NoError(t, l.Close())
				}
				require.Regexp(t, misleadingSeeds+".*belongs to cluster", logged.take())
				info, err := c.logs[1].ClusterInfo(t.Context())
				require.NoError(t, err)
				require.Len(t, info.Nodes, 3)
				require.NotContains(t, strings.Join(info.Alerts, "\n"), "second cluster")
				require.NoError(t, c.start(4), "with an empty directory")
				c.checkServes(4)
			})
		})
	}
}

// The seeds of running nodes become outdated.
func TestRunningMemberWarnsOfSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logged := new(startLog)
		c := &movingCluster{diskCluster: newDiskCluster(t, 1, func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(logged, nil)) })}
		require.NotContains(t, logged.take(), "the seeds")
		require.NoError(t, c.start(2))
		time.Sleep(time.Second)
		require.Contains(t, logged.take(), "the seeds name no other node")

		c.stop(1)
		c.seeds = map[uint64]string{1: "node1:7001", 2: "node2:7001"}
		require.NoError(t, c.start(1))
		require.NotContains(t, logged.take(), "the seeds")
		c.decommission(2)
		time.Sleep(time.Second)
		require.Regexp(t, misleadingSeeds+".*node 2 at node2:7001 was removed", logged.take())
	})
}

// A cluster has grown from a node that is its own only seed, and that node loses its disk.
func TestLoneSeedRejoinsRunningCluster(t *testing.T) {
	t.Parallel()
	for name, down := range map[string]time.Duration{"at once": 0, "after a minute": time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &movingCluster{diskCluster: newDiskCluster(t, 1, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ShardsPerFactor = 1 })}
				require.NoError(t, c.start(2, 3))
				time.Sleep(10 * time.Second) // the metadata gets three voters
				c.write(1)
				c.awaitInSync()
				c.stop(1)
				time.Sleep(down)

				other, err := c.open(1, "node1", faultdisk.New(8), func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ClusterID = "another" })
				require.NoError(t, err, "a ClusterID asks for a new cluster")
				time.Sleep(5 * time.Second) // the members call
				require.Empty(t, other.Alerts())
				require.NoError(t, other.Close())

				delete(c.disks, 1)
				require.NoError(t, c.start(1))
				c.checkServes(1)
			})
		})
	}
}

// The members call the former address, so the node cannot hear from them.
func TestLoneSeedWithMovedFromFormsNoCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &movingCluster{diskCluster: newDiskCluster(t, 1, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ShardsPerFactor = 1 })}
		require.NoError(t, c.start(2, 3))
		time.Sleep(10 * time.Second) // the metadata gets three voters
		c.stop(1)

		empty, seeds := faultdisk.New(8), map[uint64]string{1: "other:7001"}
		moved := func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).Seeds, replication.ConfigOf(cfg.Cluster).MovedFrom = seeds, "node1:7001"
		}
		l, err := c.open(1, "other", empty, moved)
		if err == nil {
			require.NoError(t, l.Close())
		}
		require.ErrorContains(t, err, "must name current members")

		seeds[2] = "node2:7001"
		require.NoError(t, c.adopt(1)(c.open(1, "other", empty, moved)))
		info, err := c.logs[1].ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Len(t, info.Nodes, 3)
	})
}

// All nodes restart, and the lone seed, which has lost its disk, comes first.
func TestLoneSeedReportsSecondCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const warning = `level=WARN msg="this node may have formed a second cluster"`
		c := &movingCluster{diskCluster: newDiskCluster(t, 1, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ShardsPerFactor = 1 })}
		require.NoError(t, c.start(2, 3))
		time.Sleep(10 * time.Second) // the metadata gets three voters
		c.stop(1, 2, 3)

		logged := new(startLog)
		second, err := c.open(1, "node1", faultdisk.New(8), func(cfg *leat.Config) { cfg.Logger = slog.New(slog.NewTextHandler(logged, nil)) })
		require.NoError(t, err)
		defer func() { require.NoError(t, second.Close()) }()
		require.Empty(t, second.Alerts())

		require.NoError(t, c.start(2, 3))
		time.Sleep(2 * time.Minute)
		require.Equal(t, 1, strings.Count(logged.take(), warning))
		require.Contains(t, strings.Join(second.Alerts(), "\n"), "node 1 may have formed a second cluster")
		require.NotContains(t, strings.Join(c.logs[2].Alerts(), "\n"), "second cluster")

		c.stop(2, 3)
		time.Sleep(2 * time.Minute)
		require.Empty(t, second.Alerts())
	})
}

// A node whose seeds include a lone seed waits for its cluster, although their seeds differ.
func TestLoneSeedStartsBesideOtherSeeds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newDiskCluster(t, 0, func(cfg *leat.Config) {
			replication.ConfigOf(cfg.Cluster).Join, replication.ConfigOf(cfg.Cluster).Seeds = false, map[uint64]string{1: "node1:7001", replication.ConfigOf(cfg.Cluster).NodeID: replication.ConfigOf(cfg.Cluster).RaftAddr}
		})
		require.NoError(t, c.start(1, 2))
	})
}

// An empty directory has the id of node 3, which is down, and another address.
func TestEmptyDirectoryTakesIDOnlyOnRequest(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		onlyReplica bool // node 3 has the only replica of a partition
		join        bool
		movedFrom   string
		accepted    bool
	}{
		"no request":                 {},
		"no request, only replica":   {onlyReplica: true},
		"another former address":     {movedFrom: "node2:7001"},
		"Join":                       {join: true, accepted: true},
		"Join, only replica":         {join: true, onlyReplica: true},
		"MovedFrom":                  {movedFrom: "node3:7001", accepted: true},
		"Join, MovedFrom, with loss": {join: true, movedFrom: "node3:7001", onlyReplica: true, accepted: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSmallCluster(t, 3)
				if tc.onlyReplica {
					_, err := c.logs[1].CreateTopic(t.Context(), "one", leat.TopicConfig{Partitions: 3, ReplicationFactor: 1})
					require.NoError(t, err)
				}
				logged := c.logStarts()
				c.stop(1, 2, 3)
				require.NoError(t, c.start(1, 2))
				empty := faultdisk.New(9)
				l, err := c.open(3, "other", empty, func(cfg *leat.Config) {
					replication.ConfigOf(cfg.Cluster).Join, replication.ConfigOf(cfg.Cluster).MovedFrom = tc.join, tc.movedFrom
				})
				if !tc.accepted {
					require.ErrorContains(t, err, "node 3 is at node3:7001, not other:7001")
					require.ErrorContains(t, err, "set MovedFrom (--moved-from) to node3:7001")
					require.NoError(t, c.start(3))
					require.NotContains(t, logged.take(), "stale data directory")
					c.stop(3)
					l, err = c.open(3, "other", empty, func(cfg *leat.Config) {
						replication.ConfigOf(cfg.Cluster).Join, replication.ConfigOf(cfg.Cluster).MovedFrom = tc.join, "node3:7001"
					})
				}
				require.NoError(t, c.adopt(3)(l, err))
				require.Contains(t, logged.take(), "node replaced by an empty directory at another address")
				c.hosts[3] = "other"
				c.checkServes(3)
			})
		})
	}
}

// Each case starts a node by mistake, finds the cause and the remedy in the error, and applies the remedy
// to the same directory.
func TestStartNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	// start describes an attempt to open the directory.
	type start struct {
		id     int
		host   string
		change func(*replication.Config)
	}
	mistyped := func(n *replication.Config) { n.RaftListen, n.RaftAddr, n.Seeds = n.RaftAddr, "typo:7001", nil }
	mistypedJoin := func(n *replication.Config) {
		seeds := n.Seeds
		mistyped(n)
		n.Seeds = seeds
	}
	withoutSeeds := func(n *replication.Config) { n.Seeds = nil }
	stopThird := func(c *movingCluster) *faultdisk.Disk { c.stop(3); return c.disks[3] }
	for name, tc := range map[string]struct {
		prepare func(*movingCluster) *faultdisk.Disk // returns the directory; nil is an empty one
		mistake start
		says    []string
		repair  func(*movingCluster)
		remedy  start
	}{
		"joiner has a mistyped address": {mistake: start{4, "node4", mistypedJoin},
			says:   []string{"the other nodes cannot reach this node at typo:7001", "check the address and the firewall"},
			remedy: start{4, "node4", withoutSeeds}},
		"joiner is behind a firewall": {mistake: start{id: 4, host: "node4"},
			prepare: func(c *movingCluster) *faultdisk.Disk {
				for _, host := range []string{"node1", "node2", "node3"} {
					c.net.Reject(host, "node4")
				}
				return nil
			},
			says:   []string{"the other nodes cannot reach this node at node4:7001"},
			repair: func(c *movingCluster) { c.net.Heal() }, remedy: start{id: 4, host: "node4"}},
		"member moves to a mistyped address": {prepare: stopThird, mistake: start{3, "node3", mistyped},
			says: []string{"the other nodes cannot reach this node at typo:7001"}, remedy: start{id: 3, host: "node3"}},
		"joiner has the id of a running node": {mistake: start{3, "node4", func(n *replication.Config) { n.Join, n.Seeds = true, map[uint64]string{1: "node1:7001"} }},
			says: []string{"node id 3 is in use", "unused NodeID"}, remedy: start{id: 4, host: "node4"}},
		"joiner has the id of a stopped node": {prepare: func(c *movingCluster) *faultdisk.Disk { c.stop(3); return nil }, mistake: start{id: 3, host: "node4"},
			says: []string{"node 3 is at node3:7001", "unused NodeID"}, remedy: start{id: 4, host: "node4"}},
		"joiner has the address of a dead node": {prepare: func(c *movingCluster) *faultdisk.Disk { c.stop(3); return nil }, mistake: start{id: 4, host: "node3"},
			says: []string{"is in use by node 3", "drain and remove it first"},
			repair: func(c *movingCluster) {
				require.NoError(c.t, c.logs[1].SetDefaultReplicationFactor(c.t.Context(), 2))
				c.decommission(3)
			}, remedy: start{id: 4, host: "node3"}},
		"joiner has the id of a removed node": {mistake: start{id: 4, host: "node4"},
			prepare: func(c *movingCluster) *faultdisk.Disk {
				require.NoError(c.t, c.start(4))
				c.decommission(4)
				c.stop(4)
				return nil
			},
			says: []string{"was removed", "a new id"}, remedy: start{id: 5, host: "node4"}},
		"joiner has another cluster id": {mistake: start{4, "node4", func(n *replication.Config) { n.ClusterID = "other" }},
			says: []string{"the seeds belong to cluster", "correct ClusterID"}, remedy: start{id: 4, host: "node4"}},
		"joiner finds no quorum": {prepare: func(c *movingCluster) *faultdisk.Disk { c.stop(2, 3); return nil }, mistake: start{id: 4, host: "node4"},
			says:   []string{"a quorum of cluster", "unreachable: node 2 at node2:7001", "start those nodes"},
			repair: func(c *movingCluster) { require.NoError(c.t, c.start(2)) }, remedy: start{id: 4, host: "node4"}},
		"member finds no quorum": {prepare: func(c *movingCluster) *faultdisk.Disk { c.stop(1, 2); return stopThird(c) }, mistake: start{id: 3, host: "node3"},
			says:   []string{"no response from node 1 at node1:7001", "start those nodes"},
			repair: func(c *movingCluster) { require.NoError(c.t, c.start(1, 2)) }, remedy: start{id: 3, host: "node3"}},
		"member has another id": {prepare: stopThird, mistake: start{id: 4, host: "node3"},
			says: []string{"belongs to node 3", "correct NodeID"}, remedy: start{id: 3, host: "node3"}},
		"member has another cluster id": {prepare: stopThird, mistake: start{3, "node3", func(n *replication.Config) { n.ClusterID = "other" }},
			says: []string{`not to "other"`, "correct ClusterID"}, remedy: start{id: 3, host: "node3"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newSmallCluster(t, 1)
				var disk *faultdisk.Disk
				if tc.prepare != nil {
					disk = tc.prepare(c)
				}
				if disk == nil {
					disk = faultdisk.New(9)
				}
				open := func(s start, timeout time.Duration) (*leat.Log, error) {
					c.hosts[s.id] = s.host
					return c.openWithin(timeout, s.id, s.host, disk, func(cfg *leat.Config) {
						if s.change != nil {
							s.change(replication.ConfigOf(cfg.Cluster))
						}
					})
				}
				err := c.adopt(tc.mistake.id)(open(tc.mistake, 12*time.Second))
				for _, text := range tc.says {
					require.ErrorContains(t, err, text)
				}
				if tc.repair != nil {
					tc.repair(c)
				}
				require.NoError(t, c.adopt(tc.remedy.id)(open(tc.remedy, time.Minute)))
				c.checkServes(tc.remedy.id)
			})
		})
	}
}

// A machine loses power, and is replaced before its node's session has expired.
func TestReplacementNamesWaitForFencing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &movingCluster{diskCluster: newDiskCluster(t, 3, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).SessionTimeout = 9 * time.Second })}
		id := int(c.metadata(1).Leader)%3 + 1
		c.stopped = map[int]string{id: fmt.Sprint("node", id)}
		c.net.Isolate(c.stopped[id]) // so that it cannot announce its shutdown
		c.disks[id].Crash(0)
		c.stop(id)
		logged := c.logStarts()
		require.NoError(t, c.adopt(id)(c.open(id, "other", faultdisk.New(9), nil)))
		text := logged.take()
		require.Contains(t, text, "the cluster to fence the previous process")
		require.NotContains(t, text, "a quorum of cluster")
		require.NotContains(t, text, "another cluster")
	})
}

func TestBootstrapNamesCauseAndRemedy(t *testing.T) {
	t.Parallel()
	for says, mistake := range map[string]func(second *replication.Config, first *replication.Config){
		"start the first nodes of a new cluster without Join": func(second, first *replication.Config) { first.Join, second.Join = true, true },
		"node 2 has 1=node1:7001,2=node2:7001,3=node3:7001": func(second, _ *replication.Config) {
			second.Seeds = map[uint64]string{1: "node1:7001", 2: "node2:7001", 3: "node3:7001"}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			cfgs := founders(faultnet.New(1), 2, 2)
			open := func() (first error) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				logs, errs := make([]*leat.Log, 2), make([]error, 2)
				var all sync.WaitGroup
				for i, cfg := range cfgs {
					all.Go(func() { logs[i], errs[i] = leat.Open(ctx, cfg) })
				}
				all.Wait()
				for _, l := range logs {
					if l != nil {
						require.NoError(t, l.Close())
					}
				}
				return errs[0]
			}
			first, second := *replication.ConfigOf(cfgs[0].Cluster), *replication.ConfigOf(cfgs[1].Cluster)
			mistake(replication.ConfigOf(cfgs[1].Cluster), replication.ConfigOf(cfgs[0].Cluster))
			require.ErrorContains(t, open(), says)
			cfgs[0].Cluster, cfgs[1].Cluster = &first, &second
			require.NoError(t, open())
		})
	}
}
