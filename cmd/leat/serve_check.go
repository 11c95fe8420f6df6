package main

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"strconv"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/kafka"
)

// checkConfig implements serve --check: it makes the checks that are left after the files have been
// loaded, and prints the settings. It binds no address and does not open the directory, so it works
// beside a running server.
func (a *app) checkConfig(c *serveConfig, cfg leat.Config, t *tls.Config) error {
	if err := cfg.Validate(); err != nil {
		return c.withFlagNames(err)
	}
	if cfg.Cluster == nil {
		if err := c.checkListener("--listen", t); err != nil {
			return err
		}
		for _, l := range c.extra {
			if err := l.checkListener(l.listenFlag(), l.tlsConfig); err != nil {
				return l.named(err)
			}
		}
	}
	if c.metrics != "" {
		if _, err := c.tls.resolve("--metrics", c.metrics, c.insecure); err != nil {
			return err
		}
	}
	if c.probes != "" {
		if _, err := resolveProbes(c.probes); err != nil {
			return err
		}
	}
	if c.console.listen != "" {
		if err := c.console.checkLogin(c); err != nil {
			return err
		}
		if _, _, err := c.console.prepare("--console", &c.tls, c.insecure); err != nil {
			return err
		}
	}
	return a.print(nonNil(c.given), func(w io.Writer) {
		for _, s := range c.given {
			value := strconv.Quote(fmt.Sprint(s.Value))
			if list, ok := s.Value.([]string); ok {
				b, _ := json.Marshal(list) // strings always encode
				value = string(b)
			}
			fmt.Fprintf(w, "%s: %s\t# %s\n", s.Name, value, printable(s.Source))
		}
		fmt.Fprintln(w, "# the configuration is valid")
	})
}

// checkListener checks a Kafka listener of a standalone Log, whose address flag has set.
func (c *serveConfig) checkListener(flag string, t *tls.Config) error {
	if _, err := c.tls.resolve(flag, c.listen, c.insecure); err != nil {
		return err
	}
	var o kafka.Options
	for _, apply := range c.kafkaOptions(t) {
		apply(&o)
	}
	return c.withFlagNames(o.Validate())
}

// checkDistinctAddresses rejects two settings that name the same host and port to listen on.
func (c *serveConfig) checkDistinctAddresses() error {
	raftFlag := "--raft-listen"
	if c.cluster.raftListen == "" {
		raftFlag = "--raft-advertise"
	}
	all := [][2]string{{"--listen", c.listen}, {raftFlag, cmp.Or(c.cluster.raftListen, c.cluster.raftAdvertise)},
		{"--metrics", c.metrics}, {"--probes", c.probes}, {"--console", c.console.listen}}
	for _, l := range c.extra {
		all = append(all, [2]string{l.listenFlag(), l.listen})
	}
	flags := make(map[string]string) // by address
	for _, s := range all {
		flag, addr := s[0], s[1]
		_, port, _ := net.SplitHostPort(addr) // an invalid address is reported when it is resolved
		if n, _ := strconv.Atoi(port); n == 0 {
			continue
		}
		if first, twice := flags[addr]; twice {
			return usagef("%s and %s both listen on %s", first, flag, addr)
		}
		flags[addr] = flag
	}
	return nil
}
