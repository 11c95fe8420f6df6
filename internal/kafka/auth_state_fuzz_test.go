package kafka

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// FuzzLogin sends arbitrary frame sequences, from a client without a password, to a listener that
// requires authentication. The client must never authenticate, and only the authentication APIs may
// be served.
func FuzzLogin(f *testing.F) {
	frames := func(parts ...[]byte) (all []byte) {
		for _, p := range parts {
			all = append(all, p...)
		}
		return all
	}
	bare := func(s string) []byte { return append(binary.BigEndian.AppendUint32(nil, uint32(len(s))), s...) }
	choose := func(version int16, mechanism string) []byte {
		req := kmsg.NewPtrSASLHandshakeRequest()
		req.Version, req.Mechanism = version, mechanism
		return kafkatest.Frame(req)
	}
	show := func(message string) []byte {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.Version, req.SASLAuthBytes = 2, []byte(message)
		return kafkatest.Frame(req)
	}
	versions, metadata := kafkatest.Frame(kmsg.NewPtrApiVersionsRequest()), kafkatest.Frame(kmsg.NewPtrMetadataRequest())
	f.Add(frames(versions, choose(1, sasl.Plain), show("\x00alice\x00x"), metadata))
	f.Add(frames(choose(0, sasl.Plain), bare("\x00alice\x00x"), metadata))
	f.Add(frames(choose(1, "x"), choose(1, sasl.ScramSHA512), show("n,,n=alice,r=x"), show("c=biws,r=x,p=AAAA"), metadata))
	f.Add(frames(choose(0, sasl.ScramSHA256), bare("n,,n="+access.NodesUser+",r=x"), bare("c=biws,r=x,p="), metadata))
	f.Add(frames(choose(1, sasl.OAuthBearer), show("n,,\x01auth=Bearer x\x01\x01"), show("\x01"), metadata))
	f.Add(frames(versions, metadata))

	fc := newFakeCluster(f, Limits{})
	k, err := sasl.NewKeys(sasl.ScramSHA256, "a password that no input has")
	require.NoError(f, err)
	server, err := NewServer(fuzzNode{fakeNode: fc.nodes[0]}, Options{Access: &access.Policy{Users: map[string]access.UserKeys{"alice": {sasl.ScramSHA256: k}}}})
	require.NoError(f, err)
	server.auth.private = true
	f.Cleanup(server.Close)
	f.Fuzz(func(t *testing.T, input []byte) {
		c := newConn(server, sink{}, "fuzz")
		c.requests = budgetShare{newBudget(server.limits.MemoryBytesPerAddr), server.requests}
		c.responses = budgetShare{newBudget(server.limits.MemoryBytesPerAddr), server.responses}
		for len(input) >= 4 {
			n := int64(binary.BigEndian.Uint32(input))
			if smallest, largest := c.frameSizes(); n < smallest || n > largest || n > int64(len(input)-4) {
				break
			}
			one := frame{bytes: input[4 : 4+n]}
			input = input[4+n:]
			if c.handle(one) != nil {
				break
			}
			require.NotEqual(t, stageAuthenticated, c.login.stage)
			require.Contains(t, []kmsg.Key{kmsg.ApiVersions, kmsg.SASLHandshake, kmsg.SASLAuthenticate}, c.serving.Key)
		}
		c.close(ClosedByClient)
		require.Nil(t, c.identity.Load())
		require.Zero(t, c.requests.addr.used())
		require.Zero(t, c.responses.addr.used())
	})
}
