package access

import (
	"fmt"
	"net/netip"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rule is a Kafka ACL: it allows or denies an operation on a resource.
type Rule struct {
	Resource
	User      string // or AnyUser
	Host      string // an address, or AnyHost
	Operation kmsg.ACLOperation
	Deny      bool
	// NotUser marks an ACL whose principal is not a user, such as "Group:ops". User then holds the
	// whole principal. As in Kafka, such an ACL matches no client.
	NotUser bool
}

// SetPrincipal sets User and NotUser from a Kafka principal.
func (r *Rule) SetPrincipal(principal string) {
	user, ok := strings.CutPrefix(principal, Principal(""))
	r.User, r.NotUser = user, !ok || user == ""
	if r.NotUser {
		r.User = principal
	}
}

// Principal returns the ACL's Kafka principal.
func (r *Rule) Principal() string {
	if r.NotUser {
		return r.User
	}
	return Principal(r.User)
}

// AnyHost is the wildcard host.
const AnyHost = "*"

// Size limits of a stored ACL, in bytes.
const (
	resourceNameMax = 32767 // same as for a group name
	textMax         = 32767 // principal or host; same as for a Kafka protocol string
	userMax         = 900   // user name that Validate accepts
)

// ValidateStorable returns an error for an ACL that Kafka would not store either.
func (r *Rule) ValidateStorable() error {
	if err := r.Resource.validate(); err != nil {
		return err
	}
	switch {
	case !IsOperation(r.Operation):
		return fmt.Errorf("ACL on %s has invalid operation %d: must be a specific operation or all", r.Resource, r.Operation)
	case r.NotUser && !strings.Contains(r.User, ":"):
		return fmt.Errorf("ACL on %s has principal %.60q without a type: use User:bob, or User:* for all users", r.Resource, r.User)
	case r.User == "":
		return fmt.Errorf("ACL on %s has no user: use %q for all users", r.Resource, AnyUser)
	case len(r.User) > textMax || len(r.Host) > textMax:
		return fmt.Errorf("ACL on %s has a principal or host longer than %d bytes", r.Resource, textMax)
	}
	return nil
}

// Validate is a stricter ValidateStorable for ACLs written for leat. It also rejects probable
// mistakes: principals and hosts that match no client.
func (r *Rule) Validate() error {
	if err := r.ValidateStorable(); err != nil {
		return err
	}
	switch {
	case r.NotUser:
		return fmt.Errorf("ACL on %s has principal %.60q, which matches no client: use User:bob, or User:* for all users", r.Resource, r.User)
	case len(r.User) > userMax || !utf8.ValidString(r.User):
		return fmt.Errorf("ACL on %s has an invalid user name of %d bytes: must be valid UTF-8 of at most %d bytes", r.Resource, len(r.User), userMax)
	case r.Host != AnyHost && !hostAddr(r.Host).IsValid():
		return fmt.Errorf("ACL on %s has host %.60q, which matches no client: use an IP address or %q", r.Resource, r.Host, AnyHost)
	}
	return nil
}

// String formats the ACL, as in "allow User:bob read on topic:orders".
func (r Rule) String() string {
	var b strings.Builder
	b.WriteString("allow ")
	if r.Deny {
		b.Reset()
		b.WriteString("deny ")
	}
	fmt.Fprintf(&b, "%s %s on %s", r.Principal(), OperationText(r.Operation), r.Resource)
	if r.Host != AnyHost {
		fmt.Fprintf(&b, " from %s", r.Host)
	}
	return b.String()
}

// hostAddr parses a host as an IP address and unmaps IPv4-mapped addresses. The result is invalid
// if host is not an address or has a zone, which is only meaningful on one machine.
func hostAddr(host string) netip.Addr {
	a, err := netip.ParseAddr(host)
	if err != nil || a.Zone() != "" {
		return netip.Addr{}
	}
	return a.Unmap()
}

// implies reports whether permission for allowed also grants op.
func implies(allowed, op kmsg.ACLOperation) bool {
	switch allowed {
	case op, kmsg.ACLOperationAll:
		return true
	case kmsg.ACLOperationRead, kmsg.ACLOperationWrite, kmsg.ACLOperationDelete, kmsg.ACLOperationAlter:
		return op == kmsg.ACLOperationDescribe
	case kmsg.ACLOperationAlterConfigs:
		return op == kmsg.ACLOperationDescribeConfigs
	}
	return false
}

// Permission returns the rule's permission type in Kafka's protocol.
func (r *Rule) Permission() kmsg.ACLPermissionType {
	if r.Deny {
		return kmsg.ACLPermissionTypeDeny
	}
	return kmsg.ACLPermissionTypeAllow
}
