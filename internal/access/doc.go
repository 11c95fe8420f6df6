// Package access implements client identities, ACL authorization and quotas. It reads the stored
// users, ACLs and quotas from a Log's configs, and is independent of connections.
package access
