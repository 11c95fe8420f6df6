package main

import (
	"os"
	"path/filepath"
)

// npmPackages installs the JavaScript dependencies and copies the programs next to them, where
// Node.js resolves them.
func npmPackages(w *workspace) error {
	dir := w.cached("js")
	lock := []string{w.path("js", "package.json"), w.path("js", "package-lock.json")}
	err := w.once("js", lock, func() error {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := w.copyTo(dir, lock); err != nil {
			return err
		}
		return w.execute(dir, "npm", "ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund")
	})
	if err != nil {
		return err
	}
	programs, err := filepath.Glob(w.path("js", "*.mjs"))
	if err != nil {
		return err
	}
	return w.copyTo(dir, programs)
}

func (w *workspace) copyTo(dir string, files []string) error {
	for _, f := range files {
		b, err := os.ReadFile(f)
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(dir, filepath.Base(f)), b, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// javascript returns the command for a program.
func javascript(program string) func(*workspace) []string {
	return func(w *workspace) []string { return []string{"node", w.cached("js", program)} }
}
