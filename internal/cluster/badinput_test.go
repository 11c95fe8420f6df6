package cluster_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// usable opens and closes a directory as a standalone Log or a single-node cluster.
func usable(t *testing.T, cfg leat.Config) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
	defer cancel()
	l, err := leat.Open(ctx, cfg)
	require.NoError(t, err)
	require.NoError(t, l.Close())
}

// Misconfigured nodes are rejected while the cluster keeps working. The network is in memory, so a
// node admitted by mistake reaches nothing else.
func TestJoinRejectsMisconfiguredNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var s outsiders
		c := replicationtest.NewCluster(t, 3, s.option())
		s.discover(t, c.Node(1))
		clients := c.ClientAddrs()
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		steady := produceSteadily(t, c.Node(1), "t")
		intruder := func(change func(cfg *leat.Config)) leat.Config {
			cfg := s.node(func(cfg *replication.Config) { cfg.Insecure = true })
			change(&cfg)
			return cfg
		}
		own := func(id uint64) leat.Config { // a single-node cluster
			return s.node(func(cfg *replication.Config) {
				cfg.NodeID, cfg.Join, cfg.Insecure, cfg.Seeds = id, false, true, map[uint64]string{id: cfg.RaftAddr}
			})
		}
		runCase(t, "intruders", func(t *testing.T) {
			for _, tc := range []struct {
				name  string
				cfg   func(t *testing.T) leat.Config
				is    error
				has   []string // substrings of the error
				after func(t *testing.T, cfg leat.Config)
			}{
				{name: "another cluster id", has: []string{"Cluster.ClusterID", "other"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ClusterID = "other" })
				}},
				{name: "a directory of another cluster, by its id", is: leat.ErrForeignDirectory, has: []string{`"mine"`, `"other"`}, cfg: func(t *testing.T) leat.Config {
					first := own(9)
					replication.ConfigOf(first.Cluster).ClusterID = "mine"
					usable(t, first)
					replication.ConfigOf(first.Cluster).ClusterID = "other"
					return first
				}},
				{name: "a directory of another node", is: leat.ErrForeignDirectory, has: []string{"node 8", "node 9"}, cfg: func(t *testing.T) leat.Config {
					first := own(8)
					usable(t, first)
					return intruder(func(cfg *leat.Config) { cfg.Dir = first.Dir })
				}},
				{name: "a directory without a cluster", is: leat.ErrForeignDirectory, has: []string{"standalone Log", "Join"}, cfg: func(t *testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) {
						l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: cfg.Dir}, *seam.Of(cfg)))
						require.NoError(t, err)
						_, err = l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
						require.NoError(t, err)
						require.NoError(t, l.Close())
					})
				}, after: func(t *testing.T, cfg leat.Config) { usable(t, seam.With(leat.Config{Dir: cfg.Dir}, *seam.Of(&cfg))) }},
				{name: "a node's directory without its cluster", is: leat.ErrForeignDirectory, has: []string{"Config.Cluster"}, cfg: func(t *testing.T) leat.Config {
					first := own(9)
					usable(t, first)
					return seam.With(leat.Config{Dir: first.Dir}, *seam.Of(&first))
				}},
				{name: "the directory of a running node", is: leat.ErrLocked, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { cfg.Dir = s.dir })
				}},
				{name: "the node id of a running node", has: []string{"node 2", s.seeds[2]}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) {
						replication.ConfigOf(cfg.Cluster).NodeID, replication.ConfigOf(cfg.Cluster).Seeds = 2, map[uint64]string{1: s.seeds[1], 3: s.seeds[3]}
					})
				}},
				{name: "the Raft address of another", has: []string{"node 9", s.seeds[1], "in use"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).RaftAddr = s.seeds[1] })
				}},
				{name: "the client address of another", has: []string{"node 9", clients[0], "in use"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ClientAddr = clients[0] })
				}, after: func(t *testing.T, _ leat.Config) {
					info, err := c.Node(1).ClusterInfo(t.Context())
					require.NoError(t, err)
					require.Len(t, info.Nodes, 3, "the node joined despite the error")
				}},
				{name: "an advertised client address of another", has: []string{"node 9", clients[1], "node 2"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) {
						replication.ConfigOf(cfg.Cluster).ClientAddr, replication.ConfigOf(cfg.Cluster).ClientListen = clients[1], replication.ConfigOf(cfg.Cluster).ClientAddr
					})
				}},
				{name: "a seed's address that is another's", has: []string{"Seeds[1]", "node 2"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Seeds = map[uint64]string{1: s.seeds[2]} })
				}},
				{name: "plain text to others", has: []string{"RaftAddr", "node1:", "Insecure"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).Insecure = false })
				}},
				{name: "plain text to clients", has: []string{"ClientListen", "0.0.0.0", "Insecure"}, cfg: func(*testing.T) leat.Config {
					return intruder(func(cfg *leat.Config) {
						replication.ConfigOf(cfg.Cluster).Insecure, replication.ConfigOf(cfg.Cluster).RaftAddr, replication.ConfigOf(cfg.Cluster).ClientListen = false, "127.0.0.1:7001", "0.0.0.0:9092"
					})
				}},
			} {
				runCase(t, tc.name, func(t *testing.T) {
					cfg := tc.cfg(t)
					err := openRefused(t, cfg)
					t.Log(err)
					if tc.is != nil {
						require.ErrorIs(t, err, tc.is)
					}
					for _, s := range tc.has {
						require.ErrorContains(t, err, s)
					}
					if tc.after != nil {
						tc.after(t, cfg)
					}
				})
			}
		})
		_, err = c.Node(2).CreateTopic(t.Context(), "too-many", leat.TopicConfig{ReplicationFactor: 4})
		require.ErrorIs(t, err, leat.ErrTooFewNodes)
		require.Regexp(t, `^topic "too-many": leat: too few nodes: not enough active brokers [^"]*\); add a node, or use a lower replication factor$`, err.Error())
		steady.end(t)
		info, err := c.Node(3).ClusterInfo(t.Context())
		require.NoError(t, err)
		require.Len(t, info.Nodes, 3)
		for _, n := range info.Nodes {
			require.Equal(t, "active", n.State)
		}
		require.Len(t, readAll(t, c.Node(2), "t", steady.sent), steady.sent)
	})
}

// founders returns the configs of nodes 1 to n of a new cluster, each on its own host in an
// in-memory network. Further seeds are listed but get no config.
func founders(network *faultnet.Network, n, seeds int) []leat.Config {
	all := make(map[uint64]string)
	for id := 1; id <= seeds; id++ {
		all[uint64(id)] = fmt.Sprintf("node%d:7001", id)
	}
	var cfgs []leat.Config
	for id := uint64(1); id <= uint64(n); id++ {
		fs := faultdisk.New(id).FS()
		cfgs = append(cfgs, seam.With(leat.Config{Dir: "/leat",
			Cluster: &replication.Config{NodeID: id, RaftAddr: all[id], ClientAddr: fmt.Sprintf("node%d:9092", id), Seeds: all, Insecure: true}}, seam.Machine{FS: fs, RaftFS: multiraft.NewFS(fs), Network: network.Node(fmt.Sprintf("node%d", id))}))
	}
	return cfgs
}

// Nodes with different seed lists try to bootstrap a cluster.
func TestBootstrapWithDifferentSeeds(t *testing.T) {
	t.Parallel()
	cfgs := founders(faultnet.New(1), 3, 3)
	a, b, x := cfgs[0], cfgs[1], cfgs[2]
	seeds := map[uint64]string{1: replication.ConfigOf(a.Cluster).RaftAddr, 2: replication.ConfigOf(b.Cluster).RaftAddr}
	replication.ConfigOf(a.Cluster).Seeds, replication.ConfigOf(b.Cluster).Seeds = seeds, seeds
	replication.ConfigOf(x.Cluster).Seeds = map[uint64]string{1: replication.ConfigOf(a.Cluster).RaftAddr, 3: replication.ConfigOf(x.Cluster).RaftAddr}
	opened := make(chan error, 2)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var logs [2]*leat.Log
	start := func(i int, cfg leat.Config) {
		var err error
		logs[i], err = leat.Open(ctx, cfg)
		opened <- err
	}
	go start(0, a)
	err := openRefused(t, x)
	require.ErrorContains(t, err, "Cluster.Seeds")
	require.ErrorContains(t, err, "node 1")
	go start(1, b)
	for range logs {
		require.NoError(t, <-opened)
	}
	for _, l := range logs {
		require.NoError(t, l.Close())
	}
}

// Canceling ctx ends the wait for other seeds, for nodes that wait concurrently and in sequence.
// TestMain detects leaks.
func TestOpenCancelled(t *testing.T) {
	t.Parallel()
	network := faultnet.New(1)
	cfgs := founders(network, 2, 3)
	for range 2 {
		// It never responds. Each round has its own, without the connections of the previous round.
		third, err := network.Node("node3").Listen("node3:7001")
		require.NoError(t, err)
		errs := make(chan error, len(cfgs))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, cfg := range cfgs {
			go func() {
				l, err := leat.Open(ctx, cfg)
				if err == nil {
					err = errors.Join(errors.New("a cluster without node 3"), l.Close())
				}
				errs <- err
			}()
		}
		for asked := make(map[string]bool); len(asked) < len(cfgs); { // until both nodes have connected
			conn, err := third.Accept()
			require.NoError(t, err)
			host, _, err := net.SplitHostPort(conn.RemoteAddr().String())
			require.NoError(t, err)
			asked[host] = true
			require.NoError(t, conn.Close())
		}
		cancel()
		for range cfgs {
			select {
			case err := <-errs:
				require.ErrorIs(t, err, context.Canceled)
				require.ErrorContains(t, err, "could not join its cluster: node ")
			case <-time.After(time.Minute):
				require.Fail(t, "Open hangs")
			}
		}
		require.NoError(t, third.Close())
	}
}

// Both ports of a running node survive malformed input.
func TestListenersSurviveMalformedInput(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		lead := c.Leader("t", 0)
		steady := produceSteadily(t, c.Node(lead%3+1), "t")
		info, err := c.Node(lead).ClusterInfo(t.Context())
		require.NoError(t, err)
		ports := map[string]string{"raft": info.Nodes[lead-1].RaftAddr, "clients": c.ClientAddrs()[lead-1]}
		size := func(n uint32) string { return string(binary.BigEndian.AppendUint32(nil, n)) }
		runCase(t, "frames", func(t *testing.T) {
			for name, junk := range map[string]string{
				"http":           "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
				"tls":            "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + strings.Repeat("x", 500),
				"zeros":          strings.Repeat("\x00", 4096),
				"ones":           strings.Repeat("\xff", 4096),
				"huge frame":     size(1<<31-1) + strings.Repeat("x", 4096),
				"negative":       size(1<<32-1) + strings.Repeat("x", 4096),
				"empty frame":    size(0),
				"a lot of noise": strings.Repeat("noise", 1<<20),
			} {
				for port, addr := range ports {
					runCase(t, name+" to "+port, func(t *testing.T) {
						conn, err := c.Dial(t.Context(), "tcp", addr)
						require.NoError(t, err)
						defer conn.Close()
						require.NoError(t, conn.SetDeadline(time.Now().Add(10*time.Second)))
						_, _ = conn.Write([]byte(junk))                         // the node may close the connection midway
						_ = conn.(interface{ CloseWrite() error }).CloseWrite() // this may fail too
						buf := make([]byte, 64<<10)
						for err == nil {
							_, err = conn.Read(buf)
						}
						require.NotErrorIs(t, err, os.ErrDeadlineExceeded, "the connection stays open")
					})
				}
			}
			for port, addr := range ports {
				runCase(t, "half frames to "+port, func(t *testing.T) {
					conns := make([]net.Conn, 100)
					for i := range conns {
						var err error
						conns[i], err = c.Dial(t.Context(), "tcp", addr)
						require.NoError(t, err)
						defer conns[i].Close()
					}
					for n := range 5 { // one byte at a time, while other clients are served
						for i := range conns {
							_, _ = conns[i].Write([]byte{"\x00\x00\x00\x20\x00"[n]})
						}
						steady.awaitMore(t, 10)
					}
				})
			}
		})
		steady.end(t)
		for id := 1; id <= c.Len(); id++ {
			require.Len(t, readAll(t, c.Node(id), "t", steady.sent), steady.sent)
		}
	})
}
