package serve

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

func TestMemberWithoutSeedsReloadsCertificate(t *testing.T) {
	testenv.NeedsCluster(t)
	t.Parallel()
	ca := certtest.New(t)
	_, cert, key := ca.Sign(t)
	pem := testenv.File(t, "node.pem", string(cert)+string(key))
	config, err := replication.TLSFiles(pem, pem, testenv.File(t, "ca.pem", string(ca.PEM)))()
	require.NoError(t, err)
	check := nodeReloadCheck(replication.Config{NodeID: 1, RaftAddr: "127.0.0.1:1", ClientAddr: "127.0.0.1:2"})
	require.NoError(t, check(config, config))
}
