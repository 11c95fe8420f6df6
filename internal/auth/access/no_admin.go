package access

import "errors"

// ErrNoAdmin means that nobody could administer a listener's stored users and ACLs.
var ErrNoAdmin = errors.New("no super user can log in, so nobody could make users and rules")
