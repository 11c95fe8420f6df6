package main

import "path/filepath"

// pythonPackages installs the Python dependencies into a virtual environment.
func pythonPackages(w *workspace) error {
	requirements := w.path("python", "requirements.txt")
	return w.once("python", []string{requirements}, func() error {
		venv := w.cached("python")
		if err := w.execute(w.dir, "python3", "-m", "venv", "--clear", venv); err != nil {
			return err
		}
		return w.execute(w.dir, filepath.Join(venv, "bin", "pip"), "install", "-q", "-r", requirements)
	})
}

func python(program string) func(*workspace) []string {
	return func(w *workspace) []string {
		return []string{w.cached("python", "bin", "python"), "-B", w.path("python", program)}
	}
}
