package main

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// sourceFile is a file whose lines are produced as records.
type sourceFile struct {
	name  string // slash-separated relative path; used as the record key
	lines [][]byte
}

// loadSource reads every .go file under src/net in the Go installation.
func loadSource() ([]sourceFile, error) {
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOROOT: %w", err)
	}
	root := filepath.Join(strings.TrimSpace(string(out)), "src", "net")
	var files []sourceFile
	err = fs.WalkDir(os.DirFS(root), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || path.Ext(name) != ".go" {
			return err
		}
		text, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(name)))
		if err != nil {
			return err
		}
		files = append(files, sourceFile{name: name, lines: splitLines(text)})
		return nil
	})
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("no .go files under %s", root)
	}
	return files, err
}

// splitLines splits text into lines without their newlines. Lines are never nil, so an empty line
// becomes an empty value rather than a tombstone.
func splitLines(text []byte) [][]byte {
	var lines [][]byte
	for line := range bytes.Lines(text) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		lines = append(lines, line[:len(line):len(line)])
	}
	return lines
}
