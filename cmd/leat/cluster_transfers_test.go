package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/properties"
)

func TestResumedTransferShowsRateAndRemainingTime(t *testing.T) {
	t.Parallel()
	all, err := admin.TransfersTo(4, map[string]string{
		properties.Transfers: `[{"shard":17,"node":1,"incoming":true,"bytes":300,"resumed":200,"total":600,"ms":20000,"remaining_ms":60001}]`,
	})
	require.NoError(t, err)
	require.Len(t, all, 1)
	var out strings.Builder
	writeTransfer(&out, all[0])
	require.Equal(t, "transferring shard 17 from broker 1 to broker 4: 300 B of 600 B, 50 %, 5 B/s, 1m1s left\n", out.String())
	out.Reset()
	writeTransfer(&out, admin.Transfer{Shard: 17, From: 1, To: 4, Seconds: 0.1})
	require.Equal(t, "transferring shard 17 from broker 1 to broker 4: starting\n", out.String())
}
