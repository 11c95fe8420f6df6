package slownodes

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Symptom is the reason that a node is sick. Nodes exchange the values, and alerts show them.
type Symptom string

// The symptoms. Each is relative to the other nodes.
const (
	SlowDisk Symptom = "its disk is slow or hangs"
	Starved  Symptom = "its process is short of CPU time or memory"
	Lagging  Symptom = "its replicas lag"
	FullDisk Symptom = "its disk is full"
	Flapping Symptom = "it has failed repeatedly"

	PoorContact Symptom = "its connections to the other nodes keep breaking or timing out"
)

// statusLifetime is how long a peer's Status counts.
const statusLifetime = 5 * interval

// Status is what nodes exchange, as both request and response.
type Status struct {
	Node base.NodeID `json:"node"`
	// Suspicious is set if the node may be sick. It asks the receiver to measure itself.
	Suspicious bool `json:"suspicious,omitempty"`
	// Delay is the worst recent fsync time or scheduling delay. It is unknown unless Measured is set.
	Delay    time.Duration `json:"delay,omitempty"`
	Measured bool          `json:"measured,omitempty"`
	// LastSync is the time of the last probe that has ended. It tells a very slow disk from a hung one.
	LastSync time.Duration `json:"last_sync,omitempty"`
	// Behind is set if the node's replicas do not keep up, and Stalled if an fsync is overdue right now.
	Behind  bool `json:"behind,omitempty"`
	Stalled bool `json:"stalled,omitempty"`
	// SlowDir is the node's directory while its fsyncs take slowDiskMin or longer.
	SlowDir string `json:"slow_dir,omitempty"`
	// RoundTrip is the result of Node.RoundTrip. Distant is set if a majority has a much shorter one, or had until recently.
	RoundTrip time.Duration `json:"round_trip,omitempty"`
	Distant   bool          `json:"distant,omitempty"`
	// PoorContacts lists the peers with which the node's contact keeps being unsteady.
	PoorContacts []base.NodeID `json:"poor_contacts,omitempty"`
	// Congested lists the peers whose link keeps being too thin for what the node sends.
	Congested []base.NodeID `json:"congested,omitempty"`
	// Sick holds the node's own verdicts, and none that it has received.
	Sick map[base.NodeID]Symptom `json:"sick,omitempty"`
	// Recovering lists the nodes in Sick that only wait for the end of their backoff.
	Recovering []base.NodeID `json:"recovering,omitempty"`
	// Relayed holds what the node's peers have said about themselves. A node whose disk hangs does not learn of nodes that
	// join later, so these can only hear of its sickness from a third node.
	Relayed map[base.NodeID]Symptom `json:"relayed,omitempty"`
}

func (s Status) isRecovering() bool { return slices.Contains(s.Recovering, s.Node) }

// status returns what this node tells its peers. The caller fills in Stalled.
func (j *judge) status(now time.Time) Status {
	s := Status{
		Node:         j.self,
		Suspicious:   j.suspicious(now),
		Behind:       j.last.behind != "",
		RoundTrip:    j.last.roundTrip,
		Distant:      j.distance.running(now),
		PoorContacts: j.poorContacts(),
		Congested:    j.congested(),
		Sick:         j.ownVerdicts(now),
		Recovering:   j.recovering(now),
		Relayed:      j.selfDeclared(now),
	}
	if len(j.delays) > 0 {
		s.Measured, s.Delay, s.LastSync = true, slices.Max(j.delays), j.last.lastSync
	}
	if j.slowDisk {
		s.SlowDir = j.dir
	}
	return s
}

// hasNews reports whether this node should send its Status to its peers. In a healthy cluster, none does.
func (j *judge) hasNews(now time.Time) bool {
	aboutItself := j.suspicious(now) || j.last.roundTrip >= slowMin || j.distance.running(now)
	aboutPeers := len(j.ownVerdicts(now))+len(j.selfDeclared(now))+len(j.poorContacts())+len(j.congested()) > 0
	// A node with a fast disk polls too if a peer has a slow one. Only a poll shows whether the other peers still run,
	// and so whether a quorum is left without the slow disk.
	return aboutItself || aboutPeers || len(j.slowDirs(now)) > 0
}
