package faultnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"
	"time"
)

// firstPort is the start of a Node's ephemeral port range.
const firstPort = 32768

// Node is a machine in a Network. A program uses its Listen and Dial in place of package net.
type Node struct {
	net  *Network
	name string

	// Guarded by net.mu.
	nextPort int
	crashes  int
}

// Process is a program running on a Node. Its Listen and Dial behave like the Node's until the Node
// crashes. After that, they fail with net.ErrClosed, including blocked calls, so the program's
// leftover goroutines cannot reach any peer.
type Process struct {
	node  *Node
	birth int // the node's crash count when the process started
}

// Addr is a host:port address in a Network. It reports its network as "tcp".
type Addr string

var _ net.Addr = Addr("")

// Network returns "tcp".
func (Addr) Network() string { return "tcp" }

// String returns host:port.
func (a Addr) String() string { return string(a) }

// standard returns a *net.TCPAddr if the host is an IP address, so that servers recognize loopback addresses.
func (a Addr) standard() net.Addr {
	if ip, err := netip.ParseAddrPort(string(a)); err == nil {
		return net.TCPAddrFromAddrPort(ip)
	}
	return a
}

// Name returns the node's name, the host part of its addresses.
func (n *Node) Name() string { return n.name }

// Process returns a new process on the node.
func (n *Node) Process() *Process {
	n.net.mu.Lock()
	defer n.net.mu.Unlock()
	return &Process{n, n.crashes}
}

// deadLocked reports whether the process has crashed. A nil Process stands for the Node itself and
// never dies. The caller must hold net.mu.
func (p *Process) deadLocked() bool { return p != nil && p.birth != p.node.crashes }

// Listen is like Node.Listen, but fails after a crash.
func (p *Process) Listen(addr string) (net.Listener, error) { return p.node.listen(p, addr) }

// Dial is like Node.Dial, but fails after a crash.
func (p *Process) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return p.node.dial(ctx, p, addr)
}

// Listen listens on an address whose host is the node's name or empty. Port 0 selects a free port.
// Listen fails with syscall.EADDRINUSE if the address is in use, and with syscall.EADDRNOTAVAIL if
// it belongs to another node.
func (n *Node) Listen(addr string) (net.Listener, error) { return n.listen(nil, addr) }

func (n *Node) listen(p *Process, addr string) (net.Listener, error) {
	fail := func(err error) (net.Listener, error) {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: Addr(addr), Err: err}
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fail(err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return fail(fmt.Errorf("port %q is not a number below 65536", port))
	}
	if host != "" && host != n.name {
		return fail(os.NewSyscallError("bind", syscall.EADDRNOTAVAIL))
	}
	n.net.mu.Lock()
	defer n.net.mu.Unlock()
	if p.deadLocked() {
		return fail(net.ErrClosed)
	}
	own := n.address(int(number))
	if number == 0 {
		for own = n.address(n.takePortLocked()); n.net.listeners[own] != nil; {
			own = n.address(n.takePortLocked())
		}
	}
	if n.net.listeners[own] != nil {
		return fail(os.NewSyscallError("bind", syscall.EADDRINUSE))
	}
	l := &listener{node: n, addr: Addr(own), arrived: make(chan struct{}, 1), closed: make(chan struct{})}
	n.net.listeners[own] = l
	n.net.wakeDialsLocked()
	return l, nil
}

func (n *Node) address(port int) string { return net.JoinHostPort(n.name, strconv.Itoa(port)) }

// takePortLocked returns the next ephemeral port. The caller must hold net.mu.
func (n *Node) takePortLocked() int {
	port := n.nextPort
	n.nextPort++
	if n.nextPort > 65535 {
		n.nextPort = firstPort
	}
	return port
}

// Dial connects to addr. It blocks, until ctx is done, while the link is cut in either direction or
// the listener's backlog is full. It fails with syscall.ECONNREFUSED if addr has no listener or the
// link rejects, and with a *net.DNSError if the host is not a Node of the Network.
func (n *Node) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return n.dial(ctx, nil, addr)
}

func (n *Node) dial(ctx context.Context, p *Process, addr string) (net.Conn, error) {
	fail := func(err error) (net.Conn, error) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: Addr(addr), Err: err}
	}
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return fail(err)
	}
	if host == "" {
		host, addr = n.name, n.name+addr
	}
	for begun := time.Now(); ; {
		if err := ctx.Err(); err != nil {
			return fail(err)
		}
		n.net.mu.Lock()
		if p.deadLocked() {
			n.net.mu.Unlock()
			return fail(net.ErrClosed)
		}
		if n.net.nodes[host] == nil {
			n.net.mu.Unlock()
			return fail(&net.DNSError{Err: "no such host", Name: host, IsNotFound: true})
		}
		changed := n.net.changed
		trip := n.net.conditionsLocked(n.name, host).Latency + n.net.conditionsLocked(host, n.name).Latency
		left := trip - time.Since(begun)
		l := n.net.listeners[addr]
		switch {
		case n.net.isCutLocked(n.name, host) || n.net.isCutLocked(host, n.name):
			left = -1 // no response
		case left > 0:
		case l == nil || n.net.linkLocked(n.name, host).rejects:
			n.net.mu.Unlock()
			return fail(os.NewSyscallError("connect", syscall.ECONNREFUSED))
		default:
			p := newPair(n, l.node, Addr(n.address(n.takePortLocked())), l.addr)
			if l.push(p.ends[1]) {
				n.net.pairs[p] = struct{}{}
				n.net.mu.Unlock()
				return p.ends[0], nil
			}
			left = -1 // the backlog is full
		}
		n.net.mu.Unlock()
		if err := await(ctx, changed, left); err != nil {
			return fail(err)
		}
	}
}

// await blocks until changed is closed, d has passed (if d is not negative), or ctx is done. In the
// last case it returns ctx's error.
func await(ctx context.Context, changed <-chan struct{}, d time.Duration) error {
	var passed <-chan time.Time
	if d >= 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		passed = timer.C
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-changed:
	case <-passed:
	}
	return nil
}

// Crash closes everything the node has open, as the kernel does for a killed process: listeners
// close, connections are reset, and existing Processes stop working. The Node itself remains
// usable.
func (n *Node) Crash() {
	n.net.mu.Lock()
	n.crashes++
	n.net.wakeDialsLocked()
	var own []*listener
	for _, l := range n.net.listeners {
		if l.node == n {
			own = append(own, l)
		}
	}
	n.net.mu.Unlock()
	for _, l := range own {
		l.shut()
	}
	for _, p := range n.net.snapshot() {
		for _, end := range p.ends {
			if end.node == n {
				end.abort()
			}
		}
	}
}
