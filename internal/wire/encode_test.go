package wire_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

func TestAppendEncodesLongPropertiesOnly(t *testing.T) {
	var tags kmsg.Tags
	tags.Set(7, []byte("tag"))
	value := "value"
	resp := &kmsg.DescribeConfigsResponse{ThrottleMillis: 3, UnknownTags: tags, Resources: []kmsg.DescribeConfigsResponseResource{
		{ErrorCode: 3, ErrorMessage: new("message"), ResourceType: 4},
		{ResourceType: 2, ResourceName: "t", UnknownTags: tags, Configs: []kmsg.DescribeConfigsResponseResourceConfig{
			{Name: "a", IsSensitive: true, Source: 5},
			{Name: "b", Value: &value, ReadOnly: true, Source: 1, ConfigType: 2, Documentation: new("doc"), UnknownTags: tags,
				ConfigSynonyms: []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Name: "c", Value: new(""), Source: 4, UnknownTags: tags}}},
		}},
	}}
	header := []byte("header")
	for version := range resp.MaxVersion() + 1 {
		resp.Version = version
		got, err := wire.Append(header, resp)
		require.NoError(t, err)
		require.Equal(t, resp.AppendTo([]byte("header")), got, "version %d", version)
	}

	value = strings.Repeat("x", 40_000)
	got, err := wire.Append(header, resp)
	require.NoError(t, err)
	decoded := kmsg.DescribeConfigsResponse{Version: resp.Version}
	require.NoError(t, decoded.ReadFrom(got[len(header):]))
	require.Equal(t, value, *decoded.Resources[1].Configs[1].Value)

	resp.Version = 3
	got, err = wire.Append(header, resp)
	require.ErrorIs(t, err, wire.ErrTooLong)
	require.Equal(t, "header", string(got))
}
