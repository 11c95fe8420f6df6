package main

import (
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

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
