package access

import (
	"fmt"
	"net/netip"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Rule lets users do something, or keeps them from it: Kafka's ACL.
type Rule struct {
	Resource
	User      string // or Everybody
	Host      string // an address, or AnyHost
	Operation kmsg.ACLOperation
	Deny      bool
	// NotUser marks a rule whose principal names no user, such as "Group:ops". User is then the whole
	// principal. As in Kafka, such a rule applies to no client.
	NotUser bool
}

// SetPrincipal sets User and NotUser from a principal as Kafka writes it.
func (r *Rule) SetPrincipal(principal string) {
	user, ok := strings.CutPrefix(principal, Principal(""))
	if r.User, r.NotUser = user, !ok || user == ""; r.NotUser {
		r.User = principal
	}
}

// Principal returns the principal of the rule as Kafka writes it.
func (r *Rule) Principal() string {
	if r.NotUser {
		return r.User
	}
	return Principal(r.User)
}

// AnyHost is the host of rules that are for all.
const AnyHost = "*"

// Bounds of what can be stored of a rule, in bytes.
const (
	resourceNameMax = 32767 // as of a group's name
	textMax         = 32767 // of a principal or host, as of a string in Kafka's protocol
	userMax         = 900   // of a user's name that Validate accepts
)

// ValidateStorable returns an error for a rule that Kafka does not store either.
func (r *Rule) ValidateStorable() error {
	if err := r.Resource.validate(); err != nil {
		return err
	}
	switch {
	case !IsOperation(r.Operation):
		return fmt.Errorf("a rule on %s has to name one of the operations, or all of them; %d is none", r.Resource, r.Operation)
	case r.NotUser && !strings.Contains(r.User, ":"):
		return fmt.Errorf("a rule on %s is for principal %.60q, which has no type: write User:bob, or User:* for everybody", r.Resource, r.User)
	case r.User == "":
		return fmt.Errorf("a rule on %s names no user: %q stands for everybody", r.Resource, Everybody)
	case len(r.User) > textMax || len(r.Host) > textMax:
		return fmt.Errorf("a rule on %s has a principal or host of more than %d bytes", r.Resource, textMax)
	}
	return nil
}

// Validate is ValidateStorable for a rule that a person wrote for leat. It also rejects probable
// mistakes: principals and hosts that no client has.
func (r *Rule) Validate() error {
	if err := r.ValidateStorable(); err != nil {
		return err
	}
	switch {
	case r.NotUser:
		return fmt.Errorf("a rule on %s is for principal %.60q, which no client has: write User:bob, or User:* for everybody", r.Resource, r.User)
	case len(r.User) > userMax || !utf8.ValidString(r.User):
		return fmt.Errorf("a rule on %s is for a user whose name has %d bytes: it must be valid UTF-8 of at most %d", r.Resource, len(r.User), userMax)
	case r.Host != AnyHost && !hostAddr(r.Host).IsValid():
		return fmt.Errorf("a rule on %s is for host %.60q, which no client has: write an IP address, or %q", r.Resource, r.Host, AnyHost)
	}
	return nil
}

// String returns a rule in words: "allow User:bob read on topic:orders".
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

// hostAddr returns the address that a host is, without what differs for one machine. It is
// invalid for what is none, and for one with a zone, which means something on one machine alone.
func hostAddr(host string) netip.Addr {
	a, err := netip.ParseAddr(host)
	if err != nil || a.Zone() != "" {
		return netip.Addr{}
	}
	return a.Unmap()
}

// implies reports whether who is allowed an operation is allowed another by it.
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
