package access

import "errors"

// ErrNoAdmin means that no client could administer a listener's stored users and ACLs.
var ErrNoAdmin = errors.New("no superuser can authenticate, so users and ACLs could never be created")
