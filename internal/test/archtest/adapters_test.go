package archtest

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
)

// The replace directive of an adapter hides a version that does not exist, but only from this repository.
func TestAdaptersRequireARelease(t *testing.T) {
	changelog, err := os.ReadFile("../../../CHANGELOG.md")
	require.NoError(t, err)
	for _, adapter := range []string{"watermill", "leatotel"} {
		mod, err := os.ReadFile("../../../" + adapter + "/go.mod")
		require.NoError(t, err)
		// A pseudo-version names a release by its commit, and a tag by its number.
		release := regexp.MustCompile(module + ` v(?:\S+\d{14}-(\w{7})|(\d+\.\d+\.\d+)\s)`).FindStringSubmatch(string(mod))
		require.NotNil(t, release, "%s must require a version of leat", adapter)
		require.Regexp(t, `(?m)^## (\S+ \()?`+regexp.QuoteMeta(release[1]+release[2])+`\b`, string(changelog), adapter)
	}
}
