package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

// creation returns an ACL for all users on a resource given in text form.
func creation(t testing.TB, resource string, op kmsg.ACLOperation) kmsg.CreateACLsRequestCreation {
	r, err := access.ParseResource(resource)
	require.NoError(t, err)
	a := kmsg.NewCreateACLsRequestCreation()
	a.ResourceType, a.ResourcePatternType, a.ResourceName = r.Type, r.Pattern, r.Name
	a.Principal, a.Host, a.Operation, a.PermissionType = "User:*", "*", op, kmsg.ACLPermissionTypeAllow
	return a
}

// describeAll returns a request for all ACLs.
func describeAll(version int16) *kmsg.DescribeACLsRequest {
	req := kmsg.NewPtrDescribeACLsRequest()
	req.Version, req.ResourceType, req.Operation, req.PermissionType = version, kmsg.ACLResourceTypeAny, kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
	if version > 0 {
		req.ResourcePatternType = kmsg.ACLResourcePatternTypeAny
	}
	return req
}

// Without Options.Access every ACL request gets SECURITY_DISABLED and changes nothing, even if ACLs are
// stored, unless it asks for the stored ACLs as leat's tools do.
func TestACLsWithoutAuthorizer(t *testing.T) {
	c := newFakeCluster(t, Limits{}).nodes[0].dial(t)
	create := &kmsg.CreateACLsRequest{Version: 3, Creations: []kmsg.CreateACLsRequestCreation{creation(t, "topic:orders", kmsg.ACLOperationRead)}}
	wire.AskStoredACLs(&create.UnknownTags)
	require.Zero(t, ask[*kmsg.CreateACLsResponse](c, create).Results[0].ErrorCode)
	all := kmsg.DeleteACLsRequestFilter{ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
		Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny}
	for version := int16(0); version <= 3; version++ {
		for _, name := range []*string{nil, new("orders")} {
			describe := describeAll(version)
			describe.ResourceName = name
			require.EqualValues(t, kafkatype.SecurityDisabled, ask[*kmsg.DescribeACLsResponse](c, describe).ErrorCode)
		}
		create := &kmsg.CreateACLsRequest{Version: version, Creations: []kmsg.CreateACLsRequestCreation{creation(t, "topic:other", kmsg.ACLOperationRead)}}
		require.EqualValues(t, kafkatype.SecurityDisabled, ask[*kmsg.CreateACLsResponse](c, create).Results[0].ErrorCode)
		remove := &kmsg.DeleteACLsRequest{Version: version, Filters: []kmsg.DeleteACLsRequestFilter{all}}
		require.EqualValues(t, kafkatype.SecurityDisabled, ask[*kmsg.DeleteACLsResponse](c, remove).Results[0].ErrorCode)
	}
	describe := describeAll(3)
	wire.AskStoredACLs(&describe.UnknownTags)
	require.Len(t, ask[*kmsg.DescribeACLsResponse](c, describe).Resources, 1)
	remove := &kmsg.DeleteACLsRequest{Version: 3, Filters: []kmsg.DeleteACLsRequestFilter{all}}
	wire.AskStoredACLs(&remove.UnknownTags)
	require.Len(t, ask[*kmsg.DeleteACLsResponse](c, remove).Results[0].MatchingACLs, 1)
}

func TestACLsInAllVersions(t *testing.T) {
	c := newGuarded(t, &access.Policy{SuperUsers: []string{access.Anonymous.User}}).dial(t)
	for version := int16(0); version <= 3; version++ {
		create := kmsg.NewPtrCreateACLsRequest()
		create.Version = version
		create.Creations = []kmsg.CreateACLsRequestCreation{creation(t, "topic:orders", kmsg.ACLOperationRead), creation(t, "topic:orders", kmsg.ACLOperationWrite), creation(t, "cluster", kmsg.ACLOperationAlter)}
		for range 2 { // the second time changes nothing
			for _, r := range ask[*kmsg.CreateACLsResponse](c, create).Results {
				require.Zero(t, r.ErrorCode, r.ErrorMessage)
			}
		}
		described := ask[*kmsg.DescribeACLsResponse](c, describeAll(version))
		require.Zero(t, described.ErrorCode)
		require.Len(t, described.Resources, 2)
		topic := described.Resources[0]
		require.Equal(t, "orders", topic.ResourceName)
		require.Equal(t, kmsg.ACLResourcePatternTypeLiteral, topic.ResourcePatternType)
		require.Len(t, topic.ACLs, 2)
		require.Equal(t, "User:*", topic.ACLs[0].Principal)
		require.Equal(t, "*", topic.ACLs[0].Host)
		require.Equal(t, kmsg.ACLPermissionTypeAllow, topic.ACLs[0].PermissionType)

		remove := kmsg.NewPtrDeleteACLsRequest()
		remove.Version = version
		f := kmsg.NewDeleteACLsRequestFilter()
		f.ResourceType, f.Operation, f.PermissionType = kmsg.ACLResourceTypeAny, kmsg.ACLOperationAny, kmsg.ACLPermissionTypeAny
		unknown := f
		unknown.Operation = 99
		remove.Filters = append(remove.Filters, f, unknown)
		removed := ask[*kmsg.DeleteACLsResponse](c, remove).Results
		require.Zero(t, removed[0].ErrorCode)
		require.Len(t, removed[0].MatchingACLs, 3)
		require.EqualValues(t, kafkatype.InvalidRequest, removed[1].ErrorCode)
	}
}

func TestCreateACLsRejectsInvalid(t *testing.T) {
	c := newGuarded(t, &access.Policy{SuperUsers: []string{access.Anonymous.User}}).dial(t)
	create := kmsg.NewPtrCreateACLsRequest()
	create.Version = 3
	for _, spoil := range []func(a *kmsg.CreateACLsRequestCreation){
		func(*kmsg.CreateACLsRequestCreation) {},
		func(a *kmsg.CreateACLsRequestCreation) { a.ResourceType = kmsg.ACLResourceTypeAny },
		func(a *kmsg.CreateACLsRequestCreation) { a.ResourceName = "" },
		func(a *kmsg.CreateACLsRequestCreation) { a.ResourcePatternType = kmsg.ACLResourcePatternTypeMatch },
		func(a *kmsg.CreateACLsRequestCreation) { a.Operation = kmsg.ACLOperationAny },
		func(a *kmsg.CreateACLsRequestCreation) { a.PermissionType = kmsg.ACLPermissionTypeAny },
		func(a *kmsg.CreateACLsRequestCreation) { a.Principal = "bob" },
	} {
		a := creation(t, "topic:orders", kmsg.ACLOperationRead)
		spoil(&a)
		create.Creations = append(create.Creations, a)
	}
	for i, r := range ask[*kmsg.CreateACLsResponse](c, create).Results {
		want := kafkatype.InvalidRequest
		if i == 0 {
			want = kafkatype.None
		}
		require.EqualValues(t, want, r.ErrorCode, i)
	}
}

// If the policy overrides the stored ACLs, they cannot be changed, and DescribeACLs returns the
// ACLs in effect.
func TestACLsReadOnlyWithFixedPolicy(t *testing.T) {
	for name, p := range map[string]*access.Policy{
		"rules":      {Rules: access.NewRules([]access.Rule{parsePermission(t, "all on cluster"), parsePermission(t, "read on topic:orders-*")})},
		"a function": {Allow: allowEach(func(access.Action) bool { return true })},
	} {
		c := newGuarded(t, p).dial(t)
		create, remove := kmsg.NewPtrCreateACLsRequest(), kmsg.NewPtrDeleteACLsRequest()
		create.Creations = append(create.Creations, creation(t, "topic:orders", kmsg.ACLOperationRead))
		remove.Filters = append(remove.Filters, kmsg.NewDeleteACLsRequestFilter())
		require.EqualValues(t, kafkatype.PolicyViolation, ask[*kmsg.CreateACLsResponse](c, create).Results[0].ErrorCode, name)
		require.EqualValues(t, kafkatype.PolicyViolation, ask[*kmsg.DeleteACLsResponse](c, remove).Results[0].ErrorCode, name)
		described := ask[*kmsg.DescribeACLsResponse](c, describeAll(3))
		if p.Allow != nil {
			require.EqualValues(t, kafkatype.SecurityDisabled, described.ErrorCode)
			continue
		}
		require.Zero(t, described.ErrorCode)
		require.Len(t, described.Resources, 2)
		require.Equal(t, kmsg.ACLResourcePatternTypePrefixed, described.Resources[0].ResourcePatternType)
	}
}

// ACLs that Kafka accepts are stored, described and deleted unchanged.
func TestACLsRoundTripLikeKafka(t *testing.T) {
	c := newGuarded(t, &access.Policy{SuperUsers: []string{access.Anonymous.User}}).dial(t)
	for _, change := range []func(a *kmsg.CreateACLsRequestCreation){
		func(a *kmsg.CreateACLsRequestCreation) {
			a.ResourceType, a.Operation = kmsg.ACLResourceTypeTransactionalId, 15
		},
		func(a *kmsg.CreateACLsRequestCreation) { a.Principal = "Group:ops" },
		func(a *kmsg.CreateACLsRequestCreation) { a.Principal = "User:" },
		func(a *kmsg.CreateACLsRequestCreation) { a.Host = "localhost" },
		func(a *kmsg.CreateACLsRequestCreation) { a.Host = "10.0.0.0/8" },
	} {
		a := creation(t, "topic:orders", kmsg.ACLOperationRead)
		change(&a)
		create := &kmsg.CreateACLsRequest{Version: 3, Creations: []kmsg.CreateACLsRequestCreation{a}}
		require.Zero(t, ask[*kmsg.CreateACLsResponse](c, create).Results[0].ErrorCode)
		described := ask[*kmsg.DescribeACLsResponse](c, describeAll(3)).Resources
		require.Len(t, described, 1)
		require.Equal(t, []kmsg.DescribeACLsResponseResourceACL{{Principal: a.Principal, Host: a.Host, Operation: a.Operation, PermissionType: a.PermissionType}}, described[0].ACLs)
		remove := &kmsg.DeleteACLsRequest{Version: 3, Filters: []kmsg.DeleteACLsRequestFilter{{ResourceType: a.ResourceType, ResourceName: &a.ResourceName,
			ResourcePatternType: a.ResourcePatternType, Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.PermissionType}}}
		require.Equal(t, a.Principal, ask[*kmsg.DeleteACLsResponse](c, remove).Results[0].MatchingACLs[0].Principal)
	}
}

// A deny ACL that matches no client is rejected. One that is already stored can still be listed and deleted.
func TestDenyACLMustMatchClients(t *testing.T) {
	n := newGuarded(t, &access.Policy{SuperUsers: []string{access.Anonymous.User}})
	c := n.dial(t)
	for _, who := range [][2]string{{"User:bob", "10.0.0.0/8"}, {"User:bob", "localhost"}, {"Group:ops", "*"}} {
		a := creation(t, "topic:orders", kmsg.ACLOperationRead)
		a.Principal, a.Host = who[0], who[1]
		stored, err := ruleOf(&a)
		require.NoError(t, err)
		a.PermissionType, stored.Deny = kmsg.ACLPermissionTypeDeny, true
		create := &kmsg.CreateACLsRequest{Version: 3, Creations: []kmsg.CreateACLsRequestCreation{a}}
		require.EqualValues(t, kafkatype.InvalidRequest, ask[*kmsg.CreateACLsResponse](c, create).Results[0].ErrorCode, who)
		require.Empty(t, ask[*kmsg.DescribeACLsResponse](c, describeAll(3)).Resources)

		require.NoError(t, n.Book().AddRules(t.Context(), []access.Rule{stored})[0])
		require.Len(t, ask[*kmsg.DescribeACLsResponse](c, describeAll(3)).Resources, 1)
		remove := &kmsg.DeleteACLsRequest{Version: 3, Filters: []kmsg.DeleteACLsRequestFilter{{ResourceType: a.ResourceType, ResourceName: &a.ResourceName,
			ResourcePatternType: a.ResourcePatternType, Principal: &a.Principal, Host: &a.Host, Operation: a.Operation, PermissionType: a.PermissionType}}}
		require.Len(t, ask[*kmsg.DeleteACLsResponse](c, remove).Results[0].MatchingACLs, 1)
	}
}
