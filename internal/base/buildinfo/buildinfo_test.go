package buildinfo

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFromBuild(t *testing.T) {
	const pseudo = "v0.0.0-20260102030405-0123456789ab"
	revision := []debug.BuildSetting{{Key: "vcs.revision", Value: "fedcba"}}
	host := debug.Module{Path: "example.org/shop", Version: "v9.0.0"}
	for name, tt := range map[string]struct {
		info            debug.BuildInfo
		version, commit string
	}{
		"checkout":   {debug.BuildInfo{Main: debug.Module{Path: module, Version: "v1.2.3"}, Settings: revision}, "v1.2.3", "fedcba"},
		"go install": {debug.BuildInfo{Main: debug.Module{Path: module, Version: pseudo}}, pseudo, "0123456789ab"},
		"embedded":   {debug.BuildInfo{Main: host, Settings: revision, Deps: []*debug.Module{{Path: module, Version: "v1.2.3"}}}, "v1.2.3", ""},
		"replaced":   {debug.BuildInfo{Main: host, Deps: []*debug.Module{{Path: module, Version: pseudo, Replace: &debug.Module{Path: "../leat"}}}}, "", ""},
	} {
		version, commit := fromBuild(&tt.info)
		require.Equal(t, [2]string{tt.version, tt.commit}, [2]string{version, commit}, name)
	}
}

func TestLinkerVariablesTakePrecedence(t *testing.T) {
	version, commit = "v1.2.3", "0123456789abcdef"
	defer func() { version, commit = "", "" }()
	v, c := Read()
	require.Equal(t, "v1.2.3 0123456789ab", v+" "+c)
}
