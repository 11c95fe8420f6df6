package settings

import (
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/base/bytesize"
)

// ByteSize is a flag for a number of bytes, such as 1048576, 64MiB or 10MB.
type ByteSize int64

func (b *ByteSize) Set(s string) error {
	n, err := bytesize.Parse(s)
	if err == nil {
		*b = ByteSize(n)
	}
	return err
}

func (b *ByteSize) String() string { return strconv.FormatInt(int64(*b), 10) }

func (*ByteSize) Type() string { return "bytes" }

// DecimalCommand applies DecimalFlags to cmd and its subcommands.
func DecimalCommand(cmd *cobra.Command) {
	DecimalFlags(cmd.Flags())
	for _, c := range cmd.Commands() {
		DecimalCommand(c)
	}
}

// DecimalFlags makes integer flags parse 010 as ten. pflag would parse it as octal.
func DecimalFlags(flags *pflag.FlagSet) {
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

// SplitList splits s at commas, trims spaces and drops empty elements.
func SplitList(s string) []string {
	var out []string
	for e := range strings.SplitSeq(s, ",") {
		e = strings.TrimSpace(e)
		if e != "" {
			out = append(out, e)
		}
	}
	return out
}
