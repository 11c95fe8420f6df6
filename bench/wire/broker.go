package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/bench"
)

// system describes a broker implementation.
type system struct {
	name string
	// prepare initializes a broker's directory. It may be nil.
	prepare func(ctx context.Context, w *workspace, cfg nodeConfig) error
	// command returns the command line that serves the Kafka protocol on 127.0.0.1:at.port.
	command func(w *workspace, cfg nodeConfig) []string
	// afterStart is called after a cluster's brokers have been started. It may be nil.
	afterStart func(ctx context.Context, c *cluster) error
	// options are additional client options.
	options []kgo.Opt
	// jvm is set if the broker needs seconds of each load before it reaches its speed.
	jvm bool
	// tuned is set if the transaction and share workloads tune their clients and groups.
	tuned bool
}

func tuned(s system) system {
	s.name, s.tuned = s.name+"-tuned", true
	s.options = append(s.options, kgo.ConcurrentTransactionsBackoff(time.Millisecond))
	return s
}

// nodeConfig holds a broker's directory, ports and node ID.
type nodeConfig struct {
	dir  string
	port int   // for clients
	node int   // node ID, starting at 1
	raft []int // inter-node ports of all nodes, starting with node 1
}

// systems returns all systems.
func systems() []system {
	return []system{leat(), tuned(leat()), leatWithACLs(), kfake(false), kfake(true), kafka("kafka"), kafkaFlush(), kafkaTuned()}
}

// broker is one process of a system.
type broker struct {
	system  system
	cfg     nodeConfig
	addr    string
	started time.Time // process start time

	cmd      *exec.Cmd
	log      *os.File
	stopping atomic.Bool
	exited   chan struct{} // closed when the process has exited and err is set
	err      error
}

// stopGrace is the timeout for a graceful shutdown.
const stopGrace = 20 * time.Second

// start runs a broker on a prepared directory.
func (w *workspace) start(s system, cfg nodeConfig) (*broker, error) {
	args := s.command(w, cfg)
	log, err := os.OpenFile(filepath.Join(w.data, fmt.Sprintf("%s-%d.log", s.name, cfg.node)), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	b := &broker{system: s, cfg: cfg, addr: fmt.Sprintf("127.0.0.1:%d", cfg.port), log: log, exited: make(chan struct{})}
	b.cmd = exec.Command(args[0], args[1:]...)
	b.cmd.Stdout, b.cmd.Stderr = log, log
	// Kill the broker when this process exits, for any reason.
	b.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	b.started = time.Now()
	if err := b.cmd.Start(); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	go func() {
		b.err = b.cmd.Wait()
		close(b.exited)
	}()
	return b, nil
}

// checkRunning returns an error if the process has exited unexpectedly.
func (b *broker) checkRunning() error {
	select {
	case <-b.exited:
		if !b.stopping.Load() {
			return fmt.Errorf("%s exited (%v); see %s", b.system.name, b.err, b.log.Name())
		}
	default:
	}
	return nil
}

// stop shuts the process down gracefully and waits for it. The directory is kept.
func (b *broker) stop() error { return b.signalAndWait(syscall.SIGTERM) }

// kill simulates a crash with SIGKILL and waits for the process to exit.
func (b *broker) kill() error { return b.signalAndWait(syscall.SIGKILL) }

func (b *broker) signalAndWait(sig syscall.Signal) error {
	if b.stopping.Swap(true) {
		return nil
	}
	_ = b.cmd.Process.Signal(sig) // the process may have exited
	t := time.NewTimer(stopGrace)
	defer t.Stop()
	select {
	case <-b.exited:
	case <-t.C:
		_ = b.cmd.Process.Kill()
		<-b.exited
	}
	return b.log.Close()
}

// residentMiB returns the broker's resident memory.
func (b *broker) residentMiB() (float64, error) {
	n, err := bench.ResidentBytesOf(b.cmd.Process.Pid)
	return float64(n) / (1 << 20), err
}

// cpuTime returns the broker's CPU time.
func (b *broker) cpuTime() (time.Duration, error) { return bench.CPUTime(b.cmd.Process.Pid) }
