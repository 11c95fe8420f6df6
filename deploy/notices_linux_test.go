package deploy

import (
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// checkNotices requires the license of Go and of each module that the linker has recorded.
func checkNotices(t *testing.T, notices, binary string) {
	t.Helper()
	info, err := buildinfo.ReadFile(binary)
	require.NoError(t, err)
	require.NotEmpty(t, info.Deps)
	notices = strings.ToLower(notices)
	wanted := []string{"Go " + info.GoVersion + " (runtime and standard library): LICENSE", "Copyright 2009 The Go Authors",
		": NOTICE\n", ": s2/LICENSE\n"} // a notice, and the license of one package of a module
	for _, m := range info.Deps {
		wanted = append(wanted, "======== "+m.Path+" "+m.Version+": LICENSE")
	}
	for _, text := range wanted {
		require.True(t, strings.Contains(notices, strings.ToLower(text)), "the notices lack %q", text)
	}
}

func TestImageNotices(t *testing.T) {
	needs(t)
	im := buildImage(t)
	if *binaryFlag != "" {
		t.Skip("-leat.binary replaces the build, which writes the notices")
	}
	require.Contains(t, read(t, "Dockerfile"), " /out/THIRD_PARTY_NOTICES /usr/share/doc/leat/\n")
	checkNotices(t, read(t, filepath.Join(filepath.Dir(im.binary), "THIRD_PARTY_NOTICES")), im.binary)
}

func TestNoticesRequireLicense(t *testing.T) {
	needs(t, "go")
	dir := t.TempDir()
	for path, text := range map[string]string{
		"go.mod":           "module m\ngo 1.26\nrequire example.com/dep v1.0.0\nreplace example.com/dep => ./dep\n",
		"cmd/leat/main.go": "package main\nimport _ \"example.com/dep\"\n",
		"dep/go.mod":       "module example.com/dep\n",
		"dep/dep.go":       "package dep\n",
		"dep/NOTICE":       "not a license",
	} {
		write(t, filepath.Join(dir, path), text)
	}
	here, err := os.Getwd()
	require.NoError(t, err)
	cmd := exec.Command(filepath.Join(here, "package/notices.sh"), "out", "linux/amd64")
	cmd.Dir = dir
	rejected(t, cmd, "has no license")
}
