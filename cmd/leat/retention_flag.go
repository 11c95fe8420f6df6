package main

import (
	"math"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
)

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
