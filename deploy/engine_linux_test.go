package deploy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// insideEnv is set in the subprocess that has its own namespaces.
const insideEnv = "LEAT_TEST_NAMESPACES"

// engine stands in for a container engine. A container runs as the image's user, in a network
// namespace on a bridge, and in a root directory that has only the binary, its files, /etc/hosts
// and the volumes. Only the volumes are writable. Each start gets a new IP address.
type engine struct {
	t       *testing.T
	image   image
	dir     string
	started int
	running map[string]*instance // by host name

	mu    sync.Mutex
	hosts map[string]string // IP addresses by name
}

// instance is a running container.
type instance struct {
	container
	*process
	namespace, root, ip string
}

// withEngine calls fn in a subprocess with its own network, mount and PID namespaces. Nothing in
// it can reach this host's network or outlive it.
func withEngine(t *testing.T, fn func(*engine)) {
	needs(t, "ip", "chroot")
	im := buildImage(t)
	if os.Getenv(insideEnv) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v", "-leat.binary="+im.binary)
		cmd.Env = append(os.Environ(), insideEnv+"=1")
		cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS}
		err := cmd.Run()
		if errors.Is(err, os.ErrPermission) {
			t.Skipf("needs permission to create namespaces, such as root's: %v", err)
		}
		require.NoError(t, err)
		return
	}
	syscall.Umask(0o022) // the image's user must be able to read its files
	// Namespace names are files in /run/netns. Hide them from other processes.
	require.NoError(t, os.MkdirAll("/run/netns", 0o755))
	require.NoError(t, syscall.Mount("tmpfs", "/run/netns", "tmpfs", 0, ""))
	e := &engine{t: t, image: im, dir: t.TempDir(), running: map[string]*instance{}, hosts: map[string]string{}}
	e.ip("link set lo up")
	e.ip("link add name hub address 02:00:00:00:00:01 type bridge") // else it takes a port's address
	e.ip("addr add 10.77.0.254/24 dev hub")
	e.ip("link set hub up")
	fn(e)
}

func (e *engine) ip(format string, args ...any) {
	e.t.Helper()
	output(e.t, exec.Command("ip", strings.Fields(fmt.Sprintf(format, args...))...))
}

// start starts a container on its claims, or else on the volume of its host name.
func (e *engine) start(c container) *instance {
	t := e.t
	t.Helper()
	e.started++
	in := &instance{container: c, namespace: fmt.Sprint("c", e.started), root: filepath.Join(e.dir, c.hostname), ip: fmt.Sprint("10.77.0.", e.started)}
	e.ip("netns add %s", in.namespace)
	e.ip("link add %s type veth peer name eth0 netns %[1]s", in.namespace)
	e.ip("link set %s master hub up", in.namespace)
	e.ip("-n %s addr add %s/24 dev eth0", in.namespace, in.ip)
	e.ip("-n %s link set lo up", in.namespace)
	e.ip("-n %s link set eth0 up", in.namespace)

	require.NoError(t, os.Chmod(write(t, in.root+e.image.entrypoint, read(t, e.image.binary)), 0o755))
	for path, text := range c.files {
		write(t, in.root+path, text)
	}
	require.NoError(t, os.MkdirAll(in.root+e.image.volume, 0o755))
	output(t, exec.Command("chown", e.image.user, in.root+e.image.volume))
	for path, claim := range c.claims {
		volume := filepath.Join(e.dir, "claims", claim)
		require.NoError(t, errors.Join(os.MkdirAll(volume, 0o755), os.MkdirAll(in.root+path, 0o755)))
		output(t, exec.Command("chown", e.image.user, volume))
		require.NoError(t, syscall.Mount(volume, in.root+path, "", syscall.MS_BIND, ""))
		t.Cleanup(func() { require.NoError(t, syscall.Unmount(in.root+path, syscall.MNT_DETACH)) })
	}

	e.running[c.hostname] = in
	e.publish()
	if c.args == nil {
		c.args = e.image.args
	}
	in.process = start(t, c.hostname+" at "+in.ip, e.command(in, slices.Concat([]string{e.image.entrypoint}, c.args)...))
	return in
}

// run runs a container, which must succeed, and returns its output.
func (e *engine) run(c container) string {
	e.t.Helper()
	in := e.start(c)
	require.NoError(e.t, in.wait(e.t))
	e.remove(c.hostname)
	return in.out.String()
}

// deleteClaims empties persistent volumes.
func (e *engine) deleteClaims(names ...string) {
	for _, name := range names {
		output(e.t, exec.Command("find", filepath.Join(e.dir, "claims", name), "-mindepth", "1", "-delete"))
	}
}

// stop stops a container gracefully, and removes it.
func (e *engine) stop(hostname string, grace time.Duration) {
	e.t.Helper()
	e.running[hostname].stop(e.t, grace)
	e.remove(hostname)
}

// remove removes a container that has exited. Its names no longer resolve, and packets to its address are lost.
func (e *engine) remove(hostname string) {
	e.ip("link del %s", e.running[hostname].namespace)
	delete(e.running, hostname)
	e.publish()
}

// command returns a command that runs in a container, with exactly its environment.
func (e *engine) command(in *instance, args ...string) *exec.Cmd {
	chroot, err := exec.LookPath("chroot")
	require.NoError(e.t, err)
	cmd := exec.Command("ip", slices.Concat([]string{"netns", "exec", in.namespace, chroot, "--userspec=" + e.image.user, in.root}, args)...)
	cmd.Env = slices.Concat(e.image.env, in.env, []string{"HOSTNAME=" + in.hostname, "PATH=" + filepath.Dir(e.image.entrypoint)})
	return cmd
}

// publish updates name resolution. Go caches /etc/hosts for 5 s, so that containers, as with DNS,
// use stale addresses for a while.
func (e *engine) publish() {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.hosts)
	var text string
	for _, in := range e.running {
		for _, name := range in.names {
			e.hosts[name] = in.ip
			text += in.ip + " " + name + "\n"
		}
	}
	for _, in := range e.running {
		require.NoError(e.t, os.Rename(write(e.t, in.root+"/etc/hosts.new", text), in.root+"/etc/hosts"))
	}
}

// dial connects the test to a container by name. It may be called concurrently.
func (e *engine) dial(ctx context.Context, addr string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	ip, ok := e.hosts[host]
	e.mu.Unlock()
	if !ok {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}}
	}
	return (&net.Dialer{Timeout: 10 * time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
}
