package main

import (
	"fmt"
	"strconv"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/admin/bytesize"
)

// byteSize is a flag for a number of bytes, such as 1048576, 64MiB or 10MB.
type byteSize int64

var _ pflag.Value = (*byteSize)(nil)

func (b *byteSize) Set(s string) error {
	n, err := bytesize.Parse(s)
	if err == nil {
		*b = byteSize(n)
	}
	return err
}

func (b *byteSize) String() string { return strconv.FormatInt(int64(*b), 10) }
func (*byteSize) Type() string     { return "bytes" }

// formatBytes formats n in human-readable units.
func formatBytes(n int64) string {
	switch {
	case n >= 1<<40:
		return fmt.Sprintf("%.1f TiB", float64(n)/(1<<40))
	case n >= 1<<30:
		return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
	case n >= 1<<20:
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	case n >= 1<<10:
		return fmt.Sprintf("%.1f KiB", float64(n)/(1<<10))
	}
	return fmt.Sprintf("%d B", n)
}
