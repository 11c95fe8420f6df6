package main

import (
	"crypto/tls"
	"log/slog"
	"time"

	"github.com/leatlog/leat/internal/access/tlsfile"
)

// certificates holds the TLS files that a server uses. All are added before it starts serving.
type certificates struct {
	logger *slog.Logger
	all    []*tlsfile.Files
}

// source adds files, and returns the function that loads them. c may be nil.
func (c *certificates) source(o tlsfile.Options) func() (*tls.Config, error) {
	if c == nil {
		return o.Source()
	}
	files := tlsfile.NewFiles(o, c.logger)
	c.all = append(c.all, files)
	return files.Config
}

// reload reads all files again, and logs the outcome.
func (c *certificates) reload() {
	if len(c.all) == 0 {
		c.logger.Info("SIGHUP ignored: TLS is not enabled, and other settings need a restart")
	}
	for _, files := range c.all {
		files.Reload()
	}
}

// expiry returns when the first certificate in use from each file expires.
func (c *certificates) expiry() map[string]time.Time {
	first := make(map[string]time.Time)
	for _, files := range c.all {
		for file, at := range files.Expiry() {
			if other, ok := first[file]; !ok || at.Before(other) {
				first[file] = at
			}
		}
	}
	return first
}
