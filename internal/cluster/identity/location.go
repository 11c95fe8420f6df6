package identity

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// LocationsSetting stores the Locations, as JSON. It is absent until a node has changed its address.
const LocationsSetting = "cluster-locations"

// A Location is the current Raft address of a node. Raft and the metadata identify a node by its
// Raft name, which is the address at which it became a member and never changes.
type Location struct {
	Node base.NodeID `json:"node"`
	Name string      `json:"name"`
	Addr string      `json:"addr"`
	// Age is the age of the node's directory when it started at Addr.
	Age uint64 `json:"age"`
	// Assumed is set if Addr comes from the local seeds, not from the node. Age is then that of the
	// location that it replaces.
	Assumed bool `json:"assumed,omitempty"`
}

// compare orders the locations of one node. The address decides between two copies of a directory
// that started at the same age.
func (l Location) compare(other Location) int {
	return cmp.Or(cmp.Compare(l.Age, other.Age), cmp.Compare(l.Addr, other.Addr))
}

// Locations has an entry for each node that has ever run at an address other than its name.
type Locations map[base.NodeID]Location

// LoadLocations reads LocationsSetting.
func LoadLocations(s *store.Store) (Locations, error) {
	all := make(Locations)
	v, ok, err := s.Get(LocationsSetting)
	if err != nil || !ok {
		return all, err
	}
	if err := json.Unmarshal(v, &all); err != nil {
		return nil, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, LocationsSetting, err)
	}
	return all, nil
}

// Save writes LocationsSetting in tx.
func (all Locations) Save(tx *store.Tx) error {
	v, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return tx.Set(LocationsSetting, v)
}

// Learn adds a location from another node's table, unless a later one is known.
func (all Locations) Learn(l Location) {
	old, known := all[l.Node]
	if !l.Assumed && (!known || l.Age > old.Age || !old.Assumed && l.compare(old) > 0) {
		all[l.Node] = l
	}
}

// Confirm adds a location that its own node reports, unless a later one is known. Unlike Learn it
// corrects an assumption, and ignores a node that has never moved.
func (all Locations) Confirm(l Location) {
	switch old, known := all[l.Node]; {
	case old.Assumed && l.Age >= old.Age:
		all[l.Node] = l
	case known || l.Addr != l.Name:
		all.Learn(l)
	}
}

// Resolve returns the address for a Raft name.
func (all Locations) Resolve(name string) string {
	for _, l := range all {
		if l.Name == name {
			return l.Addr
		}
	}
	return name
}

// Verify returns an error if node, which responded at the address for a name, is known not to have
// that name. Nodes can inherit each other's addresses.
func (all Locations) Verify(name string, node base.NodeID) error {
	own, moved := all[node]
	wrong := moved && own.Name != name
	for _, l := range all {
		wrong = wrong || !moved && l.Name == name
	}
	if wrong {
		return fmt.Errorf("the address now belongs to node %d", node)
	}
	return nil
}

// NameFor returns the Raft name for a node that joins at addr. That is addr, unless it is the name
// of another node, which has moved away.
func (all Locations) NameFor(node base.NodeID, addr string) string {
	for _, l := range all {
		if l.Name == addr && l.Node != node {
			return fmt.Sprintf("node-%d.invalid:1", node) // a reserved domain (RFC 6761)
		}
	}
	return addr
}
