package main

import (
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
