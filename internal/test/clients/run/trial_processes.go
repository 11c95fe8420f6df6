package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// execute runs a command to its end, and returns its stdout.
func (t *trial) execute(args ...string) string {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.ctx, args[0], args[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.failf("%s %s: %w\n%s%s", filepath.Base(args[0]), strings.Join(args[1:], " "), errors.Join(err, t.ctx.Err()), out[max(0, len(out)-1000):], &stderr)
	}
	return string(out)
}

// leat runs a command of the CLI.
func (t *trial) leat(args ...string) string {
	return t.execute(slices.Concat([]string{t.w.cached("bin", "leat")}, args)...)
}

func (t *trial) freeAddrs(n int) []string {
	addrs, err := freeAddrs(n)
	t.must(err)
	return addrs
}

// start starts a process, and waits until it is ready if it reports that. The trial kills it at its
// end.
func (t *trial) start(n *node) *node {
	t.must(n.start())
	t.cleanup(n.kill)
	if n.parseAddr != nil {
		t.must(n.ready())
	}
	return n
}

// serve starts a standalone leat on a directory of the trial. It keeps its address across restarts.
func (t *trial) serve(name string, flags ...string) *node {
	return t.start(newNode(t.w, 1, filepath.Join(t.dir, name), append(flags, "--listen", t.freeAddrs(1)[0])...))
}

// startMirror starts `leat mirror run`.
func (t *trial) startMirror(name, source, target string, flags ...string) *node {
	args := []string{t.w.cached("bin", "leat"), "mirror", "run", name, "--brokers", source, "--target-brokers", target}
	return t.start(&node{log: filepath.Join(t.dir, name+".log"), args: append(args, flags...)})
}

// mirrorToEnd runs a mirror with --exit-at-end.
func (t *trial) mirrorToEnd(name, source, target string, flags ...string) {
	t.leat(append([]string{"mirror", "run", name, "--brokers", source, "--target-brokers", target, "--exit-at-end"}, flags...)...)
}

// logged reports whether a line of a process's log contains all texts.
func (t *trial) logged(n *node, texts ...string) bool {
	log, err := os.ReadFile(n.log)
	t.must(err)
	return slices.ContainsFunc(strings.Split(string(log), "\n"), func(line string) bool {
		return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
	})
}

func (t *trial) awaitLog(n *node, texts ...string) {
	t.await(fmt.Sprintf("%q in %s", texts, filepath.Base(n.log)), func() bool { return t.logged(n, texts...) })
}
