package kafka

import (
	"maps"
	"net"
	"slices"
)

// advertised returns this node's advertised address for the client.
func (c *conn) advertised() (host string, port int32) {
	if c.server.host != "" {
		return c.server.host, c.server.port
	}
	if a, ok := c.net.LocalAddr().(*net.TCPAddr); ok {
		return a.IP.String(), int32(a.Port)
	}
	return "localhost", 0
}

// endpoint returns the address at which the client reaches a node.
func (c *conn) endpoint(n *Node) (host string, port int32) {
	if n.Host == "" {
		return c.advertised()
	}
	return n.Host, n.Port
}

// endpoints returns the known nodes among ids, with the addresses at which the client reaches them.
func (c *conn) endpoints(ids map[int32]struct{}) (nodes []Node) {
	if len(ids) == 0 {
		return nil
	}
	cluster := c.server.backend.Cluster()
	for _, id := range slices.Sorted(maps.Keys(ids)) {
		if n := cluster.node(id); n != nil {
			found := *n
			found.Host, found.Port = c.endpoint(n)
			nodes = append(nodes, found)
		}
	}
	return nodes
}
