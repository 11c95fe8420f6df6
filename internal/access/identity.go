package access

import (
	"errors"
	"time"
)

// ErrUnverified marks an authentication that ended before the credentials were checked. The client is
// disconnected and can retry; it is not told that its credentials are wrong.
var ErrUnverified = errors.New("credentials were not checked")

// Identity identifies a client.
type Identity struct {
	// User is the principal's name, without Kafka's "User:" prefix.
	User string
	// Node is true for a node of this cluster, which bypasses the ACLs.
	Node bool
	// Expires is when the client must re-authenticate, for example at token expiry. Zero means
	// never.
	Expires time.Time
}

// Anonymous is the identity of an unauthenticated client.
var Anonymous = Identity{User: "ANONYMOUS"}

// AnyUser is the wildcard user of ACLs that apply to all users.
const AnyUser = "*"

// NodeClient is the client.id prefix of requests between cluster nodes.
const NodeClient = "leat-node-"

// Principal returns the Kafka principal for a user.
func Principal(user string) string { return "User:" + user }
