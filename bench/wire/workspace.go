package main

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// workspace holds the broker binaries and their working directory.
type workspace struct {
	self  string // this program
	leat  string // the leat binary
	kafka string // Kafka's class path
	data  string // parent directory of all brokers' data; removed by close

	leatFlags []string // extra flags for `leat serve`
}

// source returns this program's source directory, two levels below the repository root.
func source() (string, error) {
	out, err := exec.Command("go", "list", "-find", "-f", "{{.Dir}}", "github.com/leatlog/leat/bench/wire").Output()
	if err != nil {
		return "", fmt.Errorf("finding the source of wire, which must run in the directory bench: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}

// newWorkspace builds and downloads the systems. The data directory is created in parent, or in the
// temporary directory if parent is empty.
func newWorkspace(ctx context.Context, parent, leat string, needKafka bool) (*workspace, error) {
	w := &workspace{leat: leat}
	var err error
	w.self, err = os.Executable()
	if err != nil {
		return nil, err
	}
	w.data, err = os.MkdirTemp(parent, "leat-wire-")
	if err != nil {
		return nil, err
	}
	if err := w.build(ctx, needKafka); err != nil {
		return nil, errors.Join(err, w.close())
	}
	return w, nil
}

// build builds leat unless a binary was given, and downloads Kafka if needed.
func (w *workspace) build(ctx context.Context, needKafka bool) error {
	src, err := source()
	if err != nil {
		return err
	}
	if w.leat == "" {
		w.leat = filepath.Join(w.data, "leat")
		if err := w.execute(ctx, "go", "build", "-C", filepath.Join(src, "..", ".."), "-o", w.leat, "./cmd/leat"); err != nil {
			return err
		}
	}
	if !needKafka {
		return nil
	}
	pom, err := os.ReadFile(filepath.Join(src, "pom.xml"))
	if err != nil {
		return err
	}
	lib := filepath.Join(src, ".cache", "kafka", fmt.Sprintf("lib-%08x", crc32.ChecksumIEEE(pom)))
	w.kafka = filepath.Join(lib, "*")
	if _, err := os.Stat(lib); err == nil {
		return nil
	}
	fetched := lib + ".part" // renamed when the download is complete
	if err := w.execute(ctx, "mvn", "-B", "-ntp", "-q", "-f", filepath.Join(src, "pom.xml"),
		"-DincludeScope=runtime", "-DoutputDirectory="+fetched, "dependency:copy-dependencies"); err != nil {
		return err
	}
	return os.Rename(fetched, lib)
}

func (w *workspace) close() error { return os.RemoveAll(w.data) }

// execute runs a command to completion.
func (w *workspace) execute(ctx context.Context, args ...string) error {
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%v: %w\n%s", args, err, out)
	}
	return nil
}
