package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// leat is `leat serve` built from this tree, with default settings: every record is fsynced before
// it is acknowledged.
func leat() system { return leatBinary("leat", "") }

// leatBinary is like leat but runs the given binary. An empty program means this tree's build.
func leatBinary(name, program string) system {
	return system{
		name: name,
		command: func(w *workspace, cfg nodeConfig) []string {
			args := []string{cmp.Or(program, w.leat), "serve", "--dir", cfg.dir, "--listen", loopback(cfg.port)}
			if len(cfg.raft) > 1 {
				seeds := make([]string, len(cfg.raft))
				for i, port := range cfg.raft {
					seeds[i] = fmt.Sprintf("%d=%s", i+1, loopback(port))
				}
				args = append(args, "--node-id", strconv.Itoa(cfg.node),
					"--raft-listen", loopback(cfg.raft[cfg.node-1]), "--seeds", strings.Join(seeds, ","))
			}
			return append(args, w.leatFlags...)
		},
	}
}

func loopback(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
