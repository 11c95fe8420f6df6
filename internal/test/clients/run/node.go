package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

const (
	readyTimeout = 60 * time.Second // timeout for a node to start serving
	stopTimeout  = 20 * time.Second // timeout for a node to exit
)

// node is a leat or Apache Kafka process. It can be restarted after it has exited.
type node struct {
	id         int32                             // broker ID
	args       []string                          // command line
	log        string                            // path of the stderr log
	parseAddr  func(line []byte) (string, error) // parses the address from the first line of stdout
	stopStatus int                               // expected exit status after SIGTERM
	addr       string                            // client address, set once the node is ready

	cmd    *exec.Cmd
	stdout io.ReadCloser
}

// buildLeat builds the leat command from the enclosing repository.
func buildLeat(w *workspace) error {
	return w.execute(w.path("../../.."), "go", "build", "-o", w.cached("bin", "leat"), "./cmd/leat")
}

// start starts the process and appends its stderr to the log file.
func (n *node) start() error {
	log, err := os.OpenFile(n.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	n.cmd = exec.Command(n.args[0], n.args[1:]...)
	n.cmd.Stderr = log
	n.cmd.SysProcAttr = newProcessGroup()
	n.stdout, err = n.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	return n.cmd.Start()
}

// ready waits until clients can connect. On failure it kills the process.
func (n *node) ready() error {
	timer := time.AfterFunc(readyTimeout, func() { n.cmd.Process.Kill() })
	defer timer.Stop()
	line, err := bufio.NewReader(n.stdout).ReadBytes('\n')
	if err == nil {
		n.addr, err = n.parseAddr(line)
	}
	if err != nil {
		err = fmt.Errorf("node %d did not report its address: %w", n.id, err)
		return errors.Join(err, n.kill(), n.tail())
	}
	return nil
}

// parseLeatAddr parses the line that `leat serve --json` prints.
func parseLeatAddr(line []byte) (string, error) {
	var ready struct{ Listen string }
	err := json.Unmarshal(line, &ready)
	return ready.Listen, err
}

func newProcessGroup() *syscall.SysProcAttr {
	// Only the driver should receive terminal interrupts; it stops its children itself.
	return &syscall.SysProcAttr{Setpgid: true}
}

// kill sends SIGKILL to the process, if it is running, and waits for it.
func (n *node) kill() error {
	if n.cmd == nil || n.cmd.Process == nil {
		return nil
	}
	if err := n.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	n.cmd.Wait() // the error only reports the kill
	return nil
}

// stop shuts the node down with SIGTERM. A timely, clean exit is part of the test.
func (n *node) stop() error {
	if err := n.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	timer := time.AfterFunc(stopTimeout, func() { n.cmd.Process.Kill() })
	defer timer.Stop()
	n.cmd.Wait() // the exit status is checked below
	if n.cmd.ProcessState.ExitCode() != n.stopStatus {
		return errors.Join(fmt.Errorf("node %d: %v", n.id, n.cmd.ProcessState), n.tail())
	}
	return nil
}

// tail returns the end of the node's log as an error.
func (n *node) tail() error {
	b, err := os.ReadFile(n.log)
	if err != nil {
		return err
	}
	return fmt.Errorf("the log of node %d ends with:\n%s", n.id, b[max(0, len(b)-4000):])
}
