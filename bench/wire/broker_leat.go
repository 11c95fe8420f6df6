package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// leat is `leat serve` built from this tree, with default settings: every record is fsynced before
// it is acknowledged.
func leat() system { return leatOf("leat", "") }

// leatOf is like leat but runs the given binary. An empty program means this tree's build.
func leatOf(name, program string) system {
	return system{
		name: name,
		command: func(w *workshop, at seat) []string {
			args := []string{cmp.Or(program, w.leat), "serve", "--dir", at.dir, "--listen", loopback(at.port)}
			if len(at.raft) > 1 {
				seeds := make([]string, len(at.raft))
				for i, port := range at.raft {
					seeds[i] = fmt.Sprintf("%d=%s", i+1, loopback(port))
				}
				args = append(args, "--node-id", strconv.Itoa(at.node),
					"--raft-listen", loopback(at.raft[at.node-1]), "--seeds", strings.Join(seeds, ","))
			}
			return append(args, w.leatFlags...)
		},
	}
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
