package replicationtest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/test/alloctest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// Changing one user, ACL or quota allocates about as much with 20,000 ACLs as with none. The ACLs
// are all on one resource, so a cluster also raises its metadata version for their extension
// segments.
func TestAccessChangeCostIsIndependentOfSize(t *testing.T) {
	testenv.Sequential(t)
	for name, connect := range map[string]func(t *testing.T) *kgo.Client{
		"standalone": func(t *testing.T) *kgo.Client { return kafkatest.Client(t, leattest.ServeKafka(t, leattest.New(t))) },
		"cluster": func(t *testing.T) *kgo.Client {
			c := NewCluster(t, 3)
			_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 1})
			require.NoError(t, err)
			return kafkatest.Client(t, c.ClientAddrs()[0], kgo.Dialer(c.Dial))
		},
	} {
		t.Run(name, func(t *testing.T) {
			client, ctx := connect(t), t.Context()
			rule := func(topic string, user int) access.Rule {
				return access.Rule{Resource: access.Resource{Type: kmsg.ACLResourceTypeTopic, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: topic},
					User: fmt.Sprint("user-", user), Host: access.AnyHost, Operation: kmsg.ACLOperationRead}
			}
			add := func(rules ...access.Rule) {
				errs, err := accessadmin.AddRules(ctx, client, rules...)
				require.NoError(t, err)
				for _, err := range errs {
					require.NoError(t, err)
				}
			}
			n := 0
			change := func() {
				n++
				r := rule("other", n)
				add(r)
				deleted, err := accessadmin.DeleteRules(ctx, client, accessadmin.OneRule(&r))
				require.NoError(t, err)
				require.Len(t, deleted, 1)
				user, err := (&kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
					{Name: r.User, Mechanism: 1, Iterations: 4096, Salt: []byte("salt"), SaltedPassword: []byte("salted")}}}).RequestWith(ctx, client)
				require.NoError(t, err)
				require.Zero(t, user.Results[0].ErrorCode)
				quota, err := (&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
					Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "user", Name: &r.User}},
					Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1000}}}}}).RequestWith(ctx, client)
				require.NoError(t, err)
				require.Zero(t, quota.Entries[0].ErrorCode)
			}
			change()
			// Parsing the ACLs even once exceeds the margin.
			bound := alloctest.Of(change) + 2<<20

			var many []access.Rule
			for user := range 20_000 {
				many = append(many, rule("shared", user))
			}
			for part := range slices.Chunk(many, 10_000) {
				add(part...)
			}
			change()
			require.LessOrEqual(t, alloctest.Least(bound, change), bound)
		})
	}
}
