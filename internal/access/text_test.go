package access

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	literal  = kmsg.ACLResourcePatternTypeLiteral
	prefixed = kmsg.ACLResourcePatternTypePrefixed
	onTopic  = kmsg.ACLResourceTypeTopic
	onGroup  = kmsg.ACLResourceTypeGroup
)

func TestResourceText(t *testing.T) {
	for text, want := range map[string]Resource{
		"topic:orders":                       {onTopic, literal, "orders"},
		"topic:orders-*":                     {onTopic, prefixed, "orders-"},
		"topic:*":                            {onTopic, literal, "*"},
		"group:billing":                      {onGroup, literal, "billing"},
		"group:a:b/c d":                      {onGroup, literal, "a:b/c d"},
		`group:5\*`:                          {onGroup, literal, "5*"},
		`group:\**`:                          {onGroup, prefixed, "*"},
		`group:a\\*`:                         {onGroup, prefixed, `a\`},
		`group:\\\*`:                         {onGroup, literal, `\*`},
		"cluster":                            cluster,
		"transactional-id:x":                 {kmsg.ACLResourceTypeTransactionalId, literal, "x"},
		"delegation-token:x*":                {kmsg.ACLResourceTypeDelegationToken, prefixed, "x"},
		"user:*":                             {kmsg.ACLResourceTypeUser, literal, "*"},
		"group:" + strings.Repeat("ä", 1000): {onGroup, literal, strings.Repeat("ä", 1000)},
	} {
		got, err := ParseResource(text)
		require.NoError(t, err, text)
		require.Equal(t, want, got, text)
		require.Equal(t, text, got.String())
	}
	for _, text := range []string{"", "topic", "topic:", "orders", "topics:orders", "Topic:orders", ":orders", "any:*", "cluster:", "cluster:other",
		"cluster:*", "group:a*b", "group:**", `group:\*`, `group:a\`, "group:\xff", "group:" + strings.Repeat("x", resourceNameMax+1)} {
		_, err := ParseResource(text)
		require.Error(t, err, "%.40q", text)
	}
}

// Every valid resource round-trips through its text form, whatever its name.
func FuzzResourceText(f *testing.F) {
	f.Add(int8(3), true, `a\*`)
	f.Add(int8(4), false, ClusterName)
	f.Fuzz(func(t *testing.T, kind int8, prefix bool, name string) {
		r := Resource{kmsg.ACLResourceType(kind), literal, name}
		if prefix {
			r.Pattern = prefixed
		}
		if r.validate() != nil {
			return
		}
		got, err := ParseResource(r.String())
		require.NoError(t, err)
		require.Equal(t, r, got)
	})
}

func TestOperationText(t *testing.T) {
	for op := kmsg.ACLOperationAll; op <= kmsg.ACLOperationDescribeTokens; op++ {
		for _, text := range []string{OperationText(op), op.String()} {
			got, err := ParseOperation(text)
			require.NoError(t, err)
			require.Equal(t, op, got)
		}
	}
	for _, text := range []string{"", "any", "unknown", "reads"} {
		_, err := ParseOperation(text)
		require.ErrorContains(t, err, "describe-configs")
	}
	require.Equal(t, "operation-99", OperationText(99))
}

func TestRuleValidate(t *testing.T) {
	good := Rule{Resource{onTopic, literal, "orders"}, "bob", AnyHost, kmsg.ACLOperationRead, false, false}
	require.NoError(t, good.Validate())
	require.Equal(t, "allow User:bob read on topic:orders", good.String())
	for _, host := range []string{"10.0.0.1", "::1", "0:0:0:0:0:0:0:1"} {
		one := good
		one.Host, one.Deny = host, true
		require.NoError(t, one.Validate())
		require.Equal(t, "deny User:bob read on topic:orders from "+host, one.String())
	}
	for name, spoil := range map[string]func(r *Rule){
		"type":      func(r *Rule) { r.Type = kmsg.ACLResourceTypeAny },
		"negative":  func(r *Rule) { r.Type = -1 },
		"pattern":   func(r *Rule) { r.Pattern = kmsg.ACLResourcePatternTypeMatch },
		"name":      func(r *Rule) { r.Name = "" },
		"operation": func(r *Rule) { r.Operation = kmsg.ACLOperationAny },
		"user":      func(r *Rule) { r.User = "" },
		"long user": func(r *Rule) { r.User = strings.Repeat("x", userMax+1) },
		"no host":   func(r *Rule) { r.Host = "" },
		"a name":    func(r *Rule) { r.Host = "example.com" },
		"a network": func(r *Rule) { r.Host = "10.0.0.0/8" },
		"a zone":    func(r *Rule) { r.Host = "fe80::1%eth0" },
		"cluster":   func(r *Rule) { r.Type = kmsg.ACLResourceTypeCluster },
	} {
		bad := good
		spoil(&bad)
		require.Error(t, bad.Validate(), name)
	}
}
