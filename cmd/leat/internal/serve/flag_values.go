package serve

import (
	"math"
	"strconv"
	"time"

	"github.com/leatlog/leat"
)

// RetentionFlag is a flag for a duration, or "forever".
type RetentionFlag time.Duration

func (r *RetentionFlag) Set(s string) error {
	// The maximum of a Kafka property in minutes stands for forever, and overflows a time.Duration.
	if s == "forever" || s == strconv.Itoa(math.MaxInt32)+"m" {
		*r = RetentionFlag(leat.Forever)
		return nil
	}
	d, err := time.ParseDuration(s)
	if err == nil {
		*r = RetentionFlag(d)
	}
	return err
}

func (r *RetentionFlag) String() string {
	switch d := time.Duration(*r); d {
	case leat.Forever:
		return "forever"
	case 0:
		return "0" // pflag omits this default from the help
	default:
		return d.String()
	}
}

func (*RetentionFlag) Type() string { return "duration" }
