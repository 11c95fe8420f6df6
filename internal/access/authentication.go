package access

import (
	"iter"
	"strconv"
	"strings"

	"github.com/leatlog/leat/raftmeta"
)

// AuthMode is the client authentication that a listener's own configuration requires. The values are
// stored.
type AuthMode string

// The modes, from the weakest to the strongest.
const (
	AuthNone        AuthMode = "none"
	AuthCertificate AuthMode = "certificate" // TLS requires a client certificate
	AuthAccess      AuthMode = "access"      // clients authenticate, and ACLs apply
)

// Strength orders the modes.
func (m AuthMode) Strength() int {
	switch m {
	case "", AuthNone:
		return 0
	case AuthCertificate:
		return 1
	}
	return 2 // includes modes of later builds
}

// Authentication is a stored declaration that clients must authenticate. The strongest declaration applies to the
// whole Log. Until it is withdrawn, a declaration survives its node's removal and a restart
// with a weaker configuration.
//
// Each is stored as the configs of one ResourceNodes resource.
type Authentication struct {
	// Node is 0 in a standalone Log and in a backup, and stays 0 if that data becomes a cluster.
	Node raftmeta.NodeID `json:"-"`
	// Listener names the additional listener of a cluster node that has made the declaration.
	Listener string   `json:"-"`
	Mode     AuthMode `json:"mode"`
	// Policy is what other listeners need to enforce the same AuthAccess; empty if they cannot.
	Policy string `json:"policy,omitempty"`
	// Epoch is the node's broker epoch at the declaration. Declarations that earlier releases made for
	// another node have 0.
	Epoch raftmeta.RaftIndex `json:"-"`
}

// AuthenticationPrefix starts the names of the resources that store declarations.
const AuthenticationPrefix = "authentication/"

// AuthenticationResource returns the resource that stores a declaration.
func AuthenticationResource(node raftmeta.NodeID, listener string) raftmeta.Resource {
	name := AuthenticationPrefix + strconv.FormatUint(uint64(node), 10)
	if listener != "" {
		name += "/" + listener
	}
	return raftmeta.Resource{Kind: raftmeta.ResourceNodes, Name: name}
}

// Configs returns the stored form of a.
func (a Authentication) Configs() map[string]string {
	return map[string]string{"mode": string(a.Mode), "policy": a.Policy, "epoch": strconv.FormatUint(uint64(a.Epoch), 10)}
}

// Outranks reports whether a is stronger than b, or an equally strong requirement that is more recent.
func (a Authentication) Outranks(b Authentication) bool {
	by := a.Mode.Strength() - b.Mode.Strength()
	return by > 0 || by == 0 && a.Mode.Strength() > 0 && a.Epoch > b.Epoch
}

// Declaration returns a node's declaration. Mode is empty if there is none.
func Declaration(set raftmeta.ConfigSet, node raftmeta.NodeID, listener string) Authentication {
	configs := set.Get(AuthenticationResource(node, listener))
	epoch, _ := strconv.ParseUint(configs["epoch"], 10, 64) // written by Configs
	return Authentication{Node: node, Listener: listener, Mode: AuthMode(configs["mode"]), Policy: configs["policy"], Epoch: raftmeta.RaftIndex(epoch)}
}

// Declarations returns the declarations of all listeners of a cluster.
func Declarations(set raftmeta.ConfigSet) iter.Seq[Authentication] {
	return func(yield func(Authentication) bool) {
		for _, name := range set.Names(raftmeta.ResourceNodes) {
			rest, ok := strings.CutPrefix(name, AuthenticationPrefix)
			if !ok {
				continue
			}
			id, listener, _ := strings.Cut(rest, "/")
			node, _ := strconv.ParseUint(id, 10, 64) // written by AuthenticationResource
			if !yield(Declaration(set, raftmeta.NodeID(node), listener)) {
				return
			}
		}
	}
}

// ClusterRequirement returns the strongest declaration of all listeners of a cluster.
func ClusterRequirement(set raftmeta.ConfigSet) Authentication {
	best := Authentication{Mode: AuthNone}
	for a := range Declarations(set) {
		if a.Outranks(best) {
			best = a
		}
	}
	return best
}

// StandaloneRequirement returns the declaration of a standalone Log or a backup. Those of earlier releases have none,
// and count as secured if they have users, ACLs or the secret that every listener with a policy creates.
func StandaloneRequirement(set raftmeta.ConfigSet) Authentication {
	if a := Declaration(set, 0, ""); a.Mode != "" {
		return a
	}
	has := func(kind raftmeta.ResourceKind) bool { return len(set.Names(kind)) > 0 }
	if set.Get(nodes)[secretConfig] != "" || has(raftmeta.ResourceUser) || has(raftmeta.ResourceRules) {
		return Authentication{Mode: AuthAccess}
	}
	return Authentication{Mode: AuthNone}
}
