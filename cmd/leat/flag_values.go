package main

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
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

// retentionFlag is a flag for a duration, or "forever".
type retentionFlag time.Duration

var _ pflag.Value = (*retentionFlag)(nil)

func (r *retentionFlag) Set(s string) error {
	// The maximum of a Kafka property in minutes stands for forever, and overflows a time.Duration.
	if s == "forever" || s == strconv.Itoa(math.MaxInt32)+"m" {
		*r = retentionFlag(leat.Forever)
		return nil
	}
	d, err := time.ParseDuration(s)
	if err == nil {
		*r = retentionFlag(d)
	}
	return err
}

func (r *retentionFlag) String() string {
	switch d := time.Duration(*r); d {
	case leat.Forever:
		return "forever"
	case 0:
		return "0" // pflag omits this default from the help
	default:
		return d.String()
	}
}

func (*retentionFlag) Type() string { return "duration" }

// decimalCommand applies decimalFlags to cmd and its subcommands.
func decimalCommand(cmd *cobra.Command) {
	decimalFlags(cmd.Flags())
	for _, c := range cmd.Commands() {
		decimalCommand(c)
	}
}

// decimalFlags makes integer flags parse 010 as ten. pflag would parse it as octal.
func decimalFlags(flags *pflag.FlagSet) {
	flags.VisitAll(func(f *pflag.Flag) {
		switch f.Value.Type() {
		case "int", "int32", "int64", "uint64", "int32Slice":
			f.Value = decimalValue{f.Value}
		}
	})
}

type decimalValue struct{ pflag.Value }

func (v decimalValue) Set(s string) error {
	numbers := strings.Split(s, ",")
	for i, n := range numbers {
		digits := strings.TrimLeft(n, "+-")
		if len(digits) > 1 && strings.Trim(digits, "0123456789") == "" {
			last := len(digits) - 1
			numbers[i] = n[:len(n)-len(digits)] + strings.TrimLeft(digits[:last], "0") + digits[last:]
		}
	}
	return v.Value.Set(strings.Join(numbers, ","))
}

// splitList splits s at commas, trims spaces and drops empty elements.
func splitList(s string) []string {
	var out []string
	for e := range strings.SplitSeq(s, ",") {
		e = strings.TrimSpace(e)
		if e != "" {
			out = append(out, e)
		}
	}
	return out
}

// distinct returns list without duplicates, in order.
func distinct(list []string) []string {
	var out []string
	for _, e := range list {
		if !slices.Contains(out, e) {
			out = append(out, e)
		}
	}
	return out
}
