package procs

import (
	"bufio"
	"flag"
	"fmt"
	"io"
	"os"
	"sync"
	"testing"
)

// nameEnv is the environment variable that selects the child function to run.
const nameEnv = "LEAT_TEST_CHILD"

// testEnv is the environment variable that names the test function that runs as a child.
const testEnv = "LEAT_TEST_CHILD_TEST"

// maxLineBytes limits the lines exchanged between a child and its test.
const maxLineBytes = 1 << 20

// Child is the child process's side of the connection to its test.
type Child struct {
	// Args are the arguments passed to Start.
	Args []string
	// Lines delivers the lines that the test writes. It is closed when the test exits or closes the
	// child's stdin; the child should then exit.
	Lines <-chan string

	mu  sync.Mutex
	out io.Writer
}

// Say writes a formatted line to the test.
func (c *Child) Say(format string, args ...any) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, err := fmt.Fprintf(c.out, format+"\n", args...)
	return err
}

// TestArgs returns the arguments of StartTest. It skips the test unless StartTest has started it.
func TestArgs(t *testing.T) []string {
	t.Helper()
	if os.Getenv(testEnv) != t.Name() {
		t.Skip("runs only as a child process")
	}
	return flag.Args()
}

// Main runs the selected child function and exits if this process was started as a child. If the
// function returns an error, Main prints it to stderr and exits with status 1. In any other process
// Main returns immediately. Call it first in TestMain.
func Main(children map[string]func(*Child) error) {
	name, ok := os.LookupEnv(nameEnv)
	if !ok {
		return
	}
	if err := run(name, children); err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
	os.Exit(0)
}

func run(name string, children map[string]func(*Child) error) error {
	f := children[name]
	if f == nil {
		return fmt.Errorf("no such child")
	}
	lines := make(chan string)
	go func() { // ends with the process
		defer close(lines)
		in := bufio.NewScanner(os.Stdin)
		in.Buffer(nil, maxLineBytes)
		for in.Scan() {
			lines <- in.Text()
		}
	}()
	return f(&Child{Args: os.Args[1:], Lines: lines, out: os.Stdout})
}
