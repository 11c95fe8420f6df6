package deploy

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// image is what the Dockerfile would produce.
type image struct {
	binary                   string // on this host
	entrypoint, user, volume string
	args, env                []string
}

// buildImage runs the Dockerfile's build command on this host.
func buildImage(t *testing.T) image {
	t.Helper()
	file := strings.ReplaceAll(read(t, "Dockerfile"), "\\\n", "")
	im := image{
		binary:     *binaryFlag,
		entrypoint: decode[[]string](t, line(t, file, "ENTRYPOINT "))[0],
		user:       line(t, file, "USER "),
		volume:     line(t, file, "VOLUME "),
		args:       decode[[]string](t, line(t, file, "CMD ")),
		env:        strings.Fields(line(t, file, "ENV ")),
	}
	require.Equal(t, im.entrypoint, line(t, file, "COPY --from=build /out/leat "))
	if im.binary == "" {
		out := t.TempDir()
		cmd := exec.Command("sh", "-c", strings.ReplaceAll("info="+line(t, file, "RUN info="), "/out/", out+"/"))
		cmd.Dir = ".."
		output(t, cmd)
		im.binary = filepath.Join(out, "leat")
	}
	return im
}

// container is a configuration of the image.
type container struct {
	hostname string
	names    []string          // resolve to its address
	args     []string          // nil selects the image's
	env      []string          // NAME=value; overrides the image's
	files    map[string]string // contents by path
	claims   map[string]string // names of persistent volumes by path
}

// check passes a configuration to serve --check, which must not warn, and returns the settings.
// The container's files are moved to a temporary directory.
func (im image) check(t *testing.T, c container) string {
	t.Helper()
	if c.args == nil {
		c.args = im.args
	}
	cmd := exec.Command(im.binary, slices.Concat(c.args, []string{"--check"})...)
	cmd.Env = slices.Concat(im.env, c.env, []string{"HOSTNAME=" + c.hostname})
	root := t.TempDir()
	for path, text := range c.files {
		moved := write(t, filepath.Join(root, path), text)
		for i, v := range cmd.Env {
			cmd.Env[i] = strings.Replace(v, "="+path, "="+moved, 1)
		}
	}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), "level=WARN")
	require.NotContains(t, string(out), password)
	return string(out)
}

func TestImageDefaults(t *testing.T) {
	needs(t)
	im := buildImage(t)
	settings := im.check(t, container{})
	require.Contains(t, settings, `dir: "`+im.volume+"/")
	require.NotContains(t, settings, "listen")
	require.NotContains(t, settings, "insecure")

	require.Contains(t, im.check(t, container{env: []string{"LEAT_DIR=/mnt/leat"}}), `dir: "/mnt/leat"`)
	require.Contains(t, im.check(t, container{env: []string{"LEAT_DIR=", "LEAT_IN_MEMORY=true"}}), `in-memory: "true"`)
}
