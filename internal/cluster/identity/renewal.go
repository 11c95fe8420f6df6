package identity

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
)

// RenewalStep is the difference between a removed node's id and the id with which its host returns.
// The sequence is fixed, so a host that loses its directory finds its current id again.
const RenewalStep = 1000

// Renews reports whether id is one of those that follow first.
func Renews(id, first base.NodeID) bool { return id > first && (id-first)%RenewalStep == 0 }

// RenewedError tells the caller to open the node again with another id.
type RenewedError struct{ ID base.NodeID }

func (e *RenewedError) Error() string { return fmt.Sprintf("node id was renewed to %d", e.ID) }
