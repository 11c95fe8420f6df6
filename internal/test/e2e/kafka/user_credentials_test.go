package kafka

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestUserCredentials(t *testing.T) {
	log := leattest.New(t)
	addr := leattest.ServeKafka(t, log)
	c := kafkatest.Dial(t, addr)
	type credential struct {
		name       string
		mechanism  int8
		iterations int32
	}
	alter := func(deletions []credential, upsertions ...credential) map[string]int16 {
		t.Helper()
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		for _, d := range deletions {
			req.Deletions = append(req.Deletions, kmsg.AlterUserSCRAMCredentialsRequestDeletion{Name: d.name, Mechanism: d.mechanism})
		}
		for _, u := range upsertions {
			req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: u.name, Mechanism: u.mechanism, Iterations: u.iterations, Salt: []byte("salt"), SaltedPassword: make([]byte, 32)})
		}
		codes := make(map[string]int16)
		for _, r := range c.RoundTrip(req).(*kmsg.AlterUserSCRAMCredentialsResponse).Results {
			require.NotContains(t, codes, r.User)
			require.Equal(t, r.ErrorCode == 0, r.ErrorMessage == nil)
			codes[r.User] = r.ErrorCode
		}
		return codes
	}
	describe := func(names ...string) (all []credential, codes []int16) {
		t.Helper()
		req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
		for _, name := range names {
			req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
		}
		resp := c.RoundTrip(req).(*kmsg.DescribeUserSCRAMCredentialsResponse)
		require.Zero(t, resp.ErrorCode)
		for _, r := range resp.Results {
			codes = append(codes, r.ErrorCode)
			for _, i := range r.CredentialInfos {
				all = append(all, credential{r.User, i.Mechanism, i.Iterations})
			}
		}
		return all, codes
	}
	all, codes := describe()
	require.Empty(t, all)
	require.Empty(t, codes)
	require.Equal(t, map[string]int16{"alice": 0, "bob": 92, "few": 93, "many": 93, "": 93, "other": 33, "*": 93, "a\nb": 93},
		alter(nil, credential{"alice", 1, 4096}, credential{"bob", 1, 4096}, credential{"bob", 2, 4096}, credential{"few", 1, 4095}, credential{"many", 1, 16385},
			credential{"", 1, 4096}, credential{"other", 3, 4096}, credential{"*", 1, 4096}, credential{"a\nb", 1, 4096}))
	require.Equal(t, map[string]int16{"alice": 0, "bob": 0}, alter(nil, credential{"alice", 2, 16384}, credential{"bob", 1, 8192}))
	all, _ = describe()
	require.Equal(t, []credential{{"alice", 1, 4096}, {"alice", 2, 16384}, {"bob", 1, 8192}}, all)
	all, codes = describe("bob", "alice", "carol", "alice")
	require.Equal(t, []credential{{"bob", 1, 8192}}, all)
	require.Equal(t, []int16{92, 0, 91}, codes)
	require.Equal(t, map[string]int16{"alice": 92, "bob": 91, "carol": 91, "dave": 33}, alter([]credential{{"alice", 1, 0}, {"bob", 2, 0}, {"carol", 1, 0}, {"dave", 0, 0}}, credential{"alice", 1, 4096}))
	require.Equal(t, map[string]int16{"alice": 0, "bob": 0}, alter([]credential{{"alice", 1, 0}, {"bob", 1, 0}}))
	all, _ = describe()
	require.Equal(t, []credential{{"alice", 2, 16384}}, all)
}

// Users that are fixed in a listener's configuration cannot be altered through it.
func TestFixedUserCredentials(t *testing.T) {
	log := leattest.New(t)
	k, err := sasl.NewKeys(sasl.ScramSHA512, "p")
	require.NoError(t, err)
	fixed := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log, withAccess(access.Policy{Anonymous: true, Users: map[string]access.UserKeys{"bob": {sasl.ScramSHA512: k}}}))))
	ctx := kafkatest.Context(t)
	described, err := fixed.DescribeUserSCRAMs(ctx)
	require.NoError(t, err)
	require.Equal(t, []kadm.CredInfo{{Mechanism: kadm.ScramSha512, Iterations: 4096}}, described["bob"].CredInfos)
	altered, err := fixed.AlterUserSCRAMs(ctx, nil, []kadm.UpsertSCRAM{{User: "alice", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "x"}})
	require.NoError(t, err)
	require.ErrorContains(t, altered.Error(), "POLICY_VIOLATION")

	asked := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log, withAccess(access.Policy{Anonymous: true, Login: func(context.Context, access.Login) (access.Identity, error) { return access.Anonymous, nil }}))))
	_, err = asked.DescribeUserSCRAMs(ctx)
	require.ErrorContains(t, err, "POLICY_VIOLATION")
}
