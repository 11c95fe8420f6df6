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
		commit := regexp.MustCompile(module + ` v0\.0\.0-\d{14}-(\w{7})`).FindSubmatch(mod)
		require.NotNil(t, commit, "%s must require a pseudo-version of leat", adapter)
		require.Regexp(t, "(?m)^## "+string(commit[1]), string(changelog), adapter)
	}
}
