package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// nodeIDFromHost is the value of --node-id that takes the id from the host name.
const nodeIDFromHost = "hostname"

// nodeIDFlag wraps the number flag --node-id, and also accepts nodeIDFromHost.
type nodeIDFlag struct {
	pflag.Value
	fromHost *bool
}

func (f nodeIDFlag) Set(s string) error {
	if *f.fromHost = s == nodeIDFromHost; *f.fromHost {
		return nil
	}
	return f.Value.Set(s)
}

// hostNodeID returns the id of a StatefulSet's pod: the ordinal that ends its name, plus one,
// because ordinals start at 0 and ids at 1. HOSTNAME overrides the kernel's name, which is not the
// pod's on the host network.
func hostNodeID(getenv func(string) string) (id uint64, err error) {
	host := getenv("HOSTNAME")
	if host == "" {
		if host, err = os.Hostname(); err != nil {
			return 0, fmt.Errorf("--node-id %s: %w", nodeIDFromHost, err)
		}
	}
	pod, _, _ := strings.Cut(host, ".")
	dash := strings.LastIndexByte(pod, '-')
	ordinal, err := strconv.ParseUint(pod[dash+1:], 10, 31)
	if dash < 1 || err != nil {
		return 0, usagef("--node-id %s: host name %q must end in an ordinal, such as leat-0", nodeIDFromHost, host)
	}
	return ordinal + 1, nil
}
