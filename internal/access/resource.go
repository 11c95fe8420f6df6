package access

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Resource is the resource pattern of an ACL, such as one topic or all topics with a prefix.
//
// Its text form is a type and a name. A trailing asterisk marks a prefix:
//
//	topic:orders    topic:orders-*    topic:*    group:billing    cluster
//
// A literal asterisk or backslash in the name is escaped with a backslash.
type Resource struct {
	Type    kmsg.ACLResourceType
	Pattern kmsg.ACLResourcePatternType // literal or prefixed
	Name    string                      // AnyName with a literal pattern matches every resource of the type
}

// AnyName is the wildcard name, which matches every resource of a type.
const AnyName = "*"

// cluster is the only resource of its type.
var cluster = Resource{kmsg.ACLResourceTypeCluster, kmsg.ACLResourcePatternTypeLiteral, ClusterName}

// typeTexts names the resource types that ACLs can refer to.
var typeTexts = [...]string{
	kmsg.ACLResourceTypeTopic:           "topic",
	kmsg.ACLResourceTypeGroup:           "group",
	kmsg.ACLResourceTypeCluster:         "cluster",
	kmsg.ACLResourceTypeTransactionalId: "transactional-id",
	kmsg.ACLResourceTypeDelegationToken: "delegation-token",
	kmsg.ACLResourceTypeUser:            "user",
}

// TypeText returns the text form of a resource type, or "" if ACLs cannot refer to the type.
func TypeText(t kmsg.ACLResourceType) string {
	if t < 0 || int(t) >= len(typeTexts) {
		return ""
	}
	return typeTexts[t]
}

// String formats the resource for ParseResource.
func (r Resource) String() string {
	if r == cluster {
		return TypeText(r.Type)
	}
	kind := TypeText(r.Type)
	if kind == "" {
		kind = fmt.Sprintf("type-%d", r.Type)
	}
	if r.all() {
		return kind + ":" + AnyName
	}
	name := nameEscaper.Replace(r.Name)
	if r.Pattern == kmsg.ACLResourcePatternTypePrefixed {
		name += "*"
	}
	return kind + ":" + name
}

var nameEscaper = strings.NewReplacer(`\`, `\\`, `*`, `\*`)

// all reports whether r is the wildcard for its type.
func (r Resource) all() bool {
	return r.Pattern == kmsg.ACLResourcePatternTypeLiteral && r.Name == AnyName
}

// ParseResource parses the text form of a resource.
func ParseResource(text string) (Resource, error) {
	kind, name, named := strings.Cut(text, ":")
	r := Resource{Pattern: kmsg.ACLResourcePatternTypeLiteral}
	for t := range typeTexts {
		if typeTexts[t] != "" && typeTexts[t] == kind {
			r.Type = kmsg.ACLResourceType(t)
		}
	}
	switch {
	case r.Type == 0:
		return r, fmt.Errorf("invalid resource %.60q: use topic:orders, topic:orders-* for a prefix, topic:* for all topics, "+
			"group:billing, or cluster", text)
	case r.Type == cluster.Type && !named:
		return cluster, nil
	case name == AnyName:
		r.Name = AnyName
		return r, r.validate()
	}
	var b strings.Builder
	for i := 0; i < len(name); i++ {
		switch c := name[i]; {
		case c == '\\' && i+1 < len(name):
			i++
			b.WriteByte(name[i])
		case c == '\\':
			return r, fmt.Errorf(`%.60q ends with a \: use \\ for a literal backslash`, text)
		case c == '*' && i+1 < len(name):
			return r, fmt.Errorf(`%.60q has a * before its end: only a trailing * is a wildcard; use \* for a literal asterisk`, text)
		case c == '*':
			r.Pattern = kmsg.ACLResourcePatternTypePrefixed
		default:
			b.WriteByte(c)
		}
	}
	r.Name = b.String()
	if r.all() {
		return r, fmt.Errorf("%.60q is not supported: an ACL cannot apply only to the %s named *", text, kind)
	}
	return r, r.validate()
}

// validate returns an error if an ACL cannot refer to the resource.
func (r Resource) validate() error {
	kind := TypeText(r.Type)
	switch {
	case kind == "":
		return fmt.Errorf("unsupported ACL resource type %d", r.Type)
	case r.Pattern != kmsg.ACLResourcePatternTypeLiteral && r.Pattern != kmsg.ACLResourcePatternTypePrefixed:
		return fmt.Errorf("ACL on a %s has invalid pattern type %d: must be literal or prefixed", kind, r.Pattern)
	case r.Name == "":
		return fmt.Errorf("ACL on a %s has no resource name: use %s:%s for all", kind, kind, AnyName)
	case len(r.Name) > resourceNameMax || !utf8.ValidString(r.Name):
		return fmt.Errorf("ACL has an invalid %s name of %d bytes: must be valid UTF-8 of at most %d bytes", kind, len(r.Name), resourceNameMax)
	case r.Type == cluster.Type && r.Name != ClusterName:
		return fmt.Errorf("cluster resource name must be %s, got %.60q", ClusterName, r.Name)
	}
	return nil
}
