package torture

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/internal/test/testenv"
)

// insideEnv is set in the subprocess that has its own network namespace.
const insideEnv = "LEAT_TEST_NAMESPACES"

// TestNetworkNamespaces runs three node processes in separate network namespaces on one bridge, and
// cuts, slows and unplugs their links while a client produces. It uses TestTorture's seed and
// duration flags.
//
// The test re-executes itself in new network and mount namespaces and creates the bridge and the
// nodes' namespaces there, so they disappear when that process exits.
func TestNetworkNamespaces(t *testing.T) {
	testenv.SoakOnly(t, "starts processes")
	if os.Getenv(insideEnv) == "" {
		runInside(t)
		return
	}
	seed := *tortureSeed
	if seed == 0 {
		seed = rand.Uint64() >> 1
	}
	t.Logf("seed %d", seed)
	n := newNamespaces(t)
	n.rng = rand.New(rand.NewPCG(seed, 1))
	n.cluster = &processCluster{t: t, dir: t.TempDir(), nodes: make([]*procs.Proc, 3),
		by: func(id int) []string { return []string{n.ip, "netns", "exec", namespace(id)} }}
	for id := 1; id <= 3; id++ {
		n.cluster.raft = append(n.cluster.raft, host(id)+":7001")
		n.cluster.clients = append(n.cluster.clients, host(id)+":9092")
	}
	n.cluster.start(1, 2, 3)
	h := history.New(seed)
	stop := make(chan struct{})
	produced := make(chan error, 1)
	go func() { produced <- n.cluster.produce(h, stop) }()
	n.torture(h)
	close(stop)
	require.NoError(t, <-produced)
	r, err := n.cluster.read(h, 0)
	require.NoError(t, err)
	h.Replica(r)
	report := h.Check()
	t.Log(report)
	require.NoError(t, report.Err())
	require.Positive(t, report.Acked)
	for _, p := range n.cluster.nodes {
		require.NoError(t, p.End(t.Context()))
	}
}

// runInside re-executes this test in namespaces where it can modify the network.
func runInside(t *testing.T) {
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skip("requires the ip command (Debian package iproute2)")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], append([]string{"-test.run=^TestNetworkNamespaces$", "-test.v"}, os.Args[1:]...)...)
	cmd.Env = append(os.Environ(), insideEnv+"=1")
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
	case errors.As(err, &exit):
		t.Fatal(err)
	default:
		t.Skipf("requires permission to create namespaces, such as root's: %v", err)
	}
}

// namespaces is three nodes on a bridge.
type namespaces struct {
	t       *testing.T
	ip, tc  string // command paths; tc may be ""
	rng     *rand.Rand
	cluster *processCluster
}

func namespace(id int) string { return fmt.Sprintf("node%d", id) }
func host(id int) string      { return fmt.Sprintf("10.77.0.%d", id) }

// nowhere is an unused MAC address.
const nowhere = "02:00:00:00:00:01"

func newNamespaces(t *testing.T) *namespaces {
	n := &namespaces{t: t}
	var err error
	n.ip, err = exec.LookPath("ip")
	require.NoError(t, err)
	n.tc, _ = exec.LookPath("tc") // without tc, links are never slowed
	// Namespace names are files in /run/netns. Hide them from other processes.
	require.NoError(t, os.MkdirAll("/run/netns", 0o755))
	require.NoError(t, syscall.Mount("tmpfs", "/run/netns", "tmpfs", 0, ""))
	for _, command := range []string{
		"link set lo up",
		"link add name hub type bridge",
		"addr add 10.77.0.254/24 dev hub",
		"link set hub up",
	} {
		if err := n.run(n.ip, command); err != nil {
			t.Skipf("needs a kernel with bridges: %v", err)
		}
	}
	for id := 1; id <= 3; id++ {
		for _, command := range []string{
			"netns add " + namespace(id),
			fmt.Sprintf("link add %s type veth peer name eth0 netns %s", port(id), namespace(id)),
			fmt.Sprintf("link set %s master hub up", port(id)),
			fmt.Sprintf("-n %s addr add %s/24 dev eth0", namespace(id), host(id)),
			fmt.Sprintf("-n %s link set lo up", namespace(id)),
			fmt.Sprintf("-n %s link set eth0 up", namespace(id)),
		} {
			if err := n.run(n.ip, command); err != nil {
				t.Skipf("needs a kernel with namespaces and veth: %v", err)
			}
		}
	}
	return n
}

// port returns the name of the bridge end of a node's veth pair.
func port(id int) string { return fmt.Sprintf("port%d", id) }

func (n *namespaces) run(program, arguments string) error {
	out, err := exec.CommandContext(n.t.Context(), program, strings.Fields(arguments)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", program, arguments, err, out)
	}
	return nil
}

func (n *namespaces) must(format string, args ...any) {
	n.t.Helper()
	require.NoError(n.t, n.run(n.ip, fmt.Sprintf(format, args...)))
}

// cut silently drops all packets from one node to another.
func (n *namespaces) cut(from, to int) {
	n.must("-n %s neigh replace %s lladdr %s nud permanent dev eth0", namespace(from), host(to), nowhere)
}

// heal undoes all cuts.
func (n *namespaces) heal() {
	for from := 1; from <= 3; from++ {
		n.must("link set %s up", port(from))
		for to := 1; to <= 3; to++ {
			// Deleting a missing entry is an error, so add it first.
			if from != to {
				n.cut(from, to)
				n.must("-n %s neigh del %s dev eth0", namespace(from), host(to))
			}
		}
	}
}

// slow delays or rate-limits a node's outgoing traffic. It returns false if the kernel supports
// neither.
func (n *namespaces) slow(id int) bool {
	if n.tc == "" {
		return false
	}
	err := n.run(n.tc, fmt.Sprintf("-n %s qdisc replace dev eth0 root netem delay 20ms 10ms", namespace(id)))
	if err != nil {
		err = n.run(n.tc, fmt.Sprintf("-n %s qdisc replace dev eth0 root tbf rate 2mbit burst 16k latency 100ms", namespace(id)))
	}
	return err == nil
}

func (n *namespaces) fast(id int) {
	require.NoError(n.t, n.run(n.tc, fmt.Sprintf("-n %s qdisc del dev eth0 root", namespace(id))))
}

// leader returns the partition's leader as reported by the cluster.
func (n *namespaces) leader() int {
	ctx, cancel := context.WithTimeout(n.t.Context(), 30*time.Second)
	defer cancel()
	client, err := kgo.NewClient(n.cluster.clientOptions()...)
	require.NoError(n.t, err)
	defer client.Close()
	for {
		req := kmsg.NewPtrMetadataRequest()
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = kmsg.StringPtr("t")
		req.Topics = append(req.Topics, topic)
		resp, err := req.RequestWith(ctx, client)
		if err == nil && len(resp.Topics) == 1 && len(resp.Topics[0].Partitions) == 1 && resp.Topics[0].Partitions[0].Leader > 0 {
			return int(resp.Topics[0].Partitions[0].Leader)
		}
		select {
		case <-ctx.Done():
			require.NoError(n.t, errors.Join(ctx.Err(), err), "no node leads")
		case <-time.After(20 * time.Millisecond): // poll until there is a leader
		}
	}
}

// torture injects faults for the duration set by the flags, 8 s by default.
func (n *namespaces) torture(h *history.History) {
	faults := []struct {
		name string
		do   func(leader, a, b int)
	}{
		{"the leader is cut off from the others", func(leader, a, b int) {
			for _, other := range []int{a, b} {
				n.cut(leader, other)
				n.cut(other, leader)
			}
		}},
		{"another is cut off from the others", func(leader, a, b int) {
			for _, other := range []int{leader, b} {
				n.cut(a, other)
				n.cut(other, a)
			}
		}},
		{"the leader receives but cannot send", func(leader, a, b int) {
			n.cut(leader, a)
			n.cut(leader, b)
		}},
		{"the leader sends but cannot receive", func(leader, a, b int) {
			n.cut(a, leader)
			n.cut(b, leader)
		}},
		{"each is heard by the next only", func(leader, a, b int) {
			n.cut(leader, b)
			n.cut(a, leader)
			n.cut(b, a)
		}},
		{"all nodes are isolated", func(leader, a, b int) {
			for _, from := range []int{leader, a, b} {
				for _, to := range []int{leader, a, b} {
					if from != to {
						n.cut(from, to)
					}
				}
			}
		}},
		{"the leader is unplugged", func(leader, _, _ int) { n.must("link set %s down", port(leader)) }},
		{"all are slow", func(leader, a, b int) {
			for _, id := range []int{leader, a, b} {
				if !n.slow(id) {
					n.t.Log("this kernel has no netem and no tbf: nothing is slow")
					return
				}
			}
			n.hold(2 * time.Second)
			for _, id := range []int{leader, a, b} {
				n.fast(id)
			}
		}},
		{"the leader is stopped for a while", func(leader, _, _ int) {
			p := n.cluster.nodes[leader-1]
			require.NoError(n.t, p.Stop())
			n.hold(3 * time.Second) // longer than the session timeout
			require.NoError(n.t, p.Continue())
		}},
		{"the leader is killed while another is cut off", func(leader, a, b int) {
			n.cut(a, b)
			n.cut(b, a)
			require.NoError(n.t, n.cluster.nodes[leader-1].Kill())
			n.hold(500 * time.Millisecond)
			n.heal()
			n.cluster.start(leader)
		}},
		{"all are killed", func(int, int, int) {
			for _, p := range n.cluster.nodes {
				require.NoError(n.t, p.Kill())
			}
			n.cluster.start(1, 2, 3)
		}},
	}
	n.hold(time.Second)
	until := time.Now().Add(cmp.Or(*tortureDuration, 8*time.Second))
	for time.Now().Before(until) {
		for _, i := range n.rng.Perm(len(faults)) {
			if !time.Now().Before(until) {
				break
			}
			f := faults[i]
			leader := n.leader()
			others := slices.DeleteFunc([]int{1, 2, 3}, func(id int) bool { return id == leader })
			n.rng.Shuffle(2, func(i, j int) { others[i], others[j] = others[j], others[i] })
			n.t.Logf("%s: leader %d", f.name, leader)
			h.Note("nemesis", history.Fault{What: f.name})
			f.do(leader, others[0], others[1])
			n.hold(1500 * time.Millisecond)
			n.heal()
			h.Note("nemesis", history.Heal{Within: 30 * time.Second})
			n.hold(500 * time.Millisecond)
		}
	}
	n.hold(time.Second)
}

// hold lets the client run for d.
func (n *namespaces) hold(d time.Duration) {
	select {
	case <-time.After(d):
	case <-n.t.Context().Done():
	}
}
