package access

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Resource is what a rule is about: a topic, say, or all topics whose names begin alike.
//
// People write it as a type and a name, which ends with a star for a prefix:
//
//	topic:orders    topic:orders-*    topic:*    group:billing    cluster
//
// A star or a backslash of the name itself has a backslash before it.
type Resource struct {
	Type    kmsg.ACLResourceType
	Pattern kmsg.ACLResourcePatternType // literal or prefixed
	Name    string                      // AnyName with a literal pattern is every resource of the type
}

// AnyName is the name that stands for every resource of a type.
const AnyName = "*"

// cluster is the one resource of its type.
var cluster = Resource{kmsg.ACLResourceTypeCluster, kmsg.ACLResourcePatternTypeLiteral, ClusterName}

// typeTexts are the types of resources that rules can be about.
var typeTexts = [...]string{
	kmsg.ACLResourceTypeTopic:           "topic",
	kmsg.ACLResourceTypeGroup:           "group",
	kmsg.ACLResourceTypeCluster:         "cluster",
	kmsg.ACLResourceTypeTransactionalId: "transactional-id",
	kmsg.ACLResourceTypeDelegationToken: "delegation-token",
	kmsg.ACLResourceTypeUser:            "user",
}

// TypeText returns how people write a type of resources, "" for one that no rule can be about.
func TypeText(t kmsg.ACLResourceType) string {
	if t < 0 || int(t) >= len(typeTexts) {
		return ""
	}
	return typeTexts[t]
}

// String returns what ParseResource reads.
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

// all reports whether it is every resource of its type.
func (r Resource) all() bool {
	return r.Pattern == kmsg.ACLResourcePatternTypeLiteral && r.Name == AnyName
}

// ParseResource reads a resource as people write it.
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
		return r, fmt.Errorf("%.60q names no resource: write topic:orders, topic:orders-* for all topics that begin so, topic:* for all, group:billing, or cluster", text)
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
			return r, fmt.Errorf(`%.60q ends with a \: write \\ for one that is part of the name`, text)
		case c == '*' && i+1 < len(name):
			return r, fmt.Errorf(`%.60q has a * before its end: it stands for the rest of a name, write \* for one that is part of it`, text)
		case c == '*':
			r.Pattern = kmsg.ACLResourcePatternTypePrefixed
		default:
			b.WriteByte(c)
		}
	}
	r.Name = b.String()
	if r.all() {
		return r, fmt.Errorf("%.60q would be the one %s that is called *, and there can be no rule for it alone", text, kind)
	}
	return r, r.validate()
}

// validate returns why there can be no rule about a resource.
func (r Resource) validate() error {
	kind := TypeText(r.Type)
	switch {
	case kind == "":
		return fmt.Errorf("there are no rules about resources of type %d", r.Type)
	case r.Pattern != kmsg.ACLResourcePatternTypeLiteral && r.Pattern != kmsg.ACLResourcePatternTypePrefixed:
		return fmt.Errorf("a rule names a %s or how its name begins; there is no pattern type %d for that", kind, r.Pattern)
	case r.Name == "":
		return fmt.Errorf("a rule about a %s has to name it: %s:%s is every one", kind, kind, AnyName)
	case len(r.Name) > resourceNameMax || !utf8.ValidString(r.Name):
		return fmt.Errorf("a rule names a %s with %d bytes: it must be valid UTF-8 of at most %d", kind, len(r.Name), resourceNameMax)
	case r.Type == cluster.Type && r.Name != ClusterName:
		return fmt.Errorf("the cluster is called %s and nothing else, not %.60q", ClusterName, r.Name)
	}
	return nil
}
