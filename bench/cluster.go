package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// clusterNodes is the cluster size and the replication factor.
const clusterNodes = 3

// ClusterSystems returns the replicated systems. Each runs three nodes in this process, connected
// over loopback, and stores every record on all three.
func ClusterSystems() []System {
	return []System{
		leatCluster(),
		jetStreamCluster(jetStreamDefault),
		jetStreamCluster(jetStreamFsync),
		jetStreamCluster(jetStreamTuned),
	}
}

// freeAddrs returns n loopback addresses that were unused at the time of the call.
func freeAddrs(n int) (addrs []string, err error) {
	for tries := 0; len(addrs) < n; tries++ {
		// Stay below the ephemeral ports, so that an outgoing connection cannot take a stopped
		// node's port.
		ln, listenErr := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", 20_000+rand.IntN(12_000)))
		if listenErr != nil {
			if tries < 100 {
				continue
			}
			return nil, listenErr
		}
		// Keep every listener open until the end, so that the ports are distinct.
		defer func() { err = errors.Join(err, ln.Close()) }()
		addrs = append(addrs, ln.Addr().String())
	}
	return addrs, nil
}

// nodeDir creates a node's directory.
func nodeDir(parent string, node int) (string, error) {
	dir := filepath.Join(parent, fmt.Sprintf("node%d", node))
	return dir, os.MkdirAll(dir, 0o755)
}

// selfCPUTime returns this process's user and system CPU time.
func selfCPUTime() (time.Duration, error) {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		return 0, os.NewSyscallError("getrusage", err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()), nil
}
