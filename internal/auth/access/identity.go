package access

import (
	"errors"
	"time"
)

// ErrUnverified marks an authentication that ended before the credentials were checked. The client is
// disconnected and can retry; it is not told that its credentials are wrong.
var ErrUnverified = errors.New("credentials were not checked")

// Identity is who a client is.
type Identity struct {
	// User is a name without the "User:" of Kafka's principals.
	User string
	// Node is a node of this cluster, which may do everything.
	Node bool
	// Expires is when the client has to log in again, as with a token; zero is never.
	Expires time.Time
}

// Anonymous is who has not said who he is.
var Anonymous = Identity{User: "ANONYMOUS"}

// Everybody is the user of rules that are for all.
const Everybody = "*"

// NodeClient begins what nodes of a cluster call themselves (client.id) where they ask each other.
const NodeClient = "leat-node-"

// Principal is how Kafka writes a user.
func Principal(user string) string { return "User:" + user }
