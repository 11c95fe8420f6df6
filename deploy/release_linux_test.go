package deploy

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"debug/elf"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/addrtest"
)

// binaryBytesMax is the limit of 26 MB for the compressed image, less its CA certificates and licenses.
const binaryBytesMax = 26_000_000 - 300_000

func goreleaser(args ...string) *exec.Cmd {
	cmd := exec.Command("goreleaser", args...)
	cmd.Dir = ".."
	// In a checkout without a remote, GoReleaser does not record the commit. It only reads the URL.
	cmd.Env = append(cmd.Environ(), "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=remote.origin.url", "GIT_CONFIG_VALUE_0=https://example.com/leat/leat")
	return cmd
}

func TestReleaseConfig(t *testing.T) {
	needs(t, "goreleaser")
	output(t, goreleaser("check"))
	text := read(t, "../.goreleaser.yaml")
	build := decode[struct {
		Builds []struct{ Goos, Goarch []string }
	}](t, text).Builds[0]
	for _, system := range build.Goos {
		for _, arch := range build.Goarch {
			require.Contains(t, strings.Fields(line(t, text, "    - deploy/package/notices.sh ")), system+"/"+arch)
		}
	}
}

// TestReleaseSnapshot builds the release for this platform, and unpacks and runs its deb.
func TestReleaseSnapshot(t *testing.T) {
	needs(t, "goreleaser", "dpkg-deb", "git")
	dist, root := t.TempDir(), t.TempDir()
	config := decode[map[string]any](t, read(t, "../.goreleaser.yaml"))
	build := config["builds"].([]any)[0].(map[string]any)
	config["dist"], build["goos"], build["goarch"] = dist, []string{runtime.GOOS}, []string{runtime.GOARCH}
	output(t, goreleaser("release", "--snapshot", "--config", write(t, filepath.Join(t.TempDir(), "config.yaml"), encode(t, config))))

	artifacts := map[string]string{}
	for _, ext := range []string{"deb", "rpm", "tar.gz"} {
		paths, err := filepath.Glob(filepath.Join(dist, "*."+ext))
		require.NoError(t, err)
		require.Len(t, paths, 1, ext)
		artifacts[ext] = paths[0]
		require.Contains(t, read(t, filepath.Join(dist, "checksums.txt")), fmt.Sprintf("%x  %s", sha256.Sum256([]byte(read(t, paths[0]))), filepath.Base(paths[0])))
	}
	require.Contains(t, output(t, command(t, "tar", "-tf", artifacts["tar.gz"])), "completions/leat.zsh")

	output(t, command(t, "dpkg-deb", "--raw-extract", artifacts["deb"], root))
	require.Contains(t, read(t, root+"/DEBIAN/conffiles"), "/etc/leat/leat.yaml")
	for _, script := range []string{"postinst", "prerm"} {
		output(t, command(t, "sh", "-n", root+"/DEBIAN/"+script))
	}
	for _, path := range []string{"bash-completion/completions/leat", "zsh/vendor-completions/_leat", "fish/vendor_completions.d/leat.fish"} {
		require.Contains(t, read(t, root+"/usr/share/"+path), "__complete")
	}
	unit := read(t, root+"/usr/lib/systemd/system/leat.service")
	line(t, read(t, root+"/usr/lib/sysusers.d/leat.conf"), "u "+line(t, unit, "User=")+" ")

	binary := root + "/usr/bin/leat"
	commit := output(t, exec.Command("git", "rev-parse", "HEAD"))[:12]
	require.Regexp(t, `^leat v\S+-SNAPSHOT-\S+ commit `+commit, output(t, command(t, binary, "--version")))
	checkBinary(t, binary)
	notices := read(t, root+"/usr/share/doc/leat/THIRD_PARTY_NOTICES")
	checkNotices(t, notices, binary)
	require.Equal(t, notices, output(t, command(t, "tar", "-xOf", artifacts["tar.gz"], "THIRD_PARTY_NOTICES")))
	require.Contains(t, read(t, artifacts["rpm"]), "THIRD_PARTY_NOTICES") // the header lists the files
	runUnit(t, root, unit)
}

// checkBinary requires a static, stripped binary that fits the image.
func checkBinary(t *testing.T, path string) {
	binary := []byte(read(t, path))
	file, err := elf.NewFile(bytes.NewReader(binary))
	require.NoError(t, err)
	require.Nil(t, file.Section(".interp"))
	require.Nil(t, file.Section(".symtab"))
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write(binary)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	t.Logf("the binary has %d bytes, %d compressed", len(binary), compressed.Len())
	require.LessOrEqual(t, compressed.Len(), binaryBytesMax)
}

// runUnit starts, reloads and stops the unit's command as systemd would, but without its sandbox.
func runUnit(t *testing.T, root, unit string) {
	require.Equal(t, "notify", line(t, unit, "Type="))
	require.Equal(t, "/bin/kill -HUP $MAINPID", line(t, unit, "ExecReload="))
	dir, addr := t.TempDir(), addrtest.Free(t)
	socket, err := net.ListenPacket("unixgram", filepath.Join(dir, "notify"))
	require.NoError(t, err)
	defer socket.Close()
	require.NoError(t, socket.SetReadDeadline(time.Now().Add(hang)))
	await := func(state string) {
		for message := make([]byte, 4096); ; {
			n, _, err := socket.ReadFrom(message)
			require.NoError(t, err, "waiting for %s", state)
			if bytes.Contains(message[:n], []byte(state)) {
				return
			}
		}
	}
	words := strings.Fields(strings.ReplaceAll(" "+line(t, unit, "ExecStart="), " /", " "+root+"/"))
	cmd := command(t, words[0], words[1:]...)
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+socket.LocalAddr().String(), "LEAT_DIR="+filepath.Join(dir, "data"), "LEAT_LISTEN="+addr)
	server := start(t, "leat", cmd)
	await("READY=1")
	output(t, command(t, words[0], "topic", "create", topic, "--brokers", addr))
	produce := command(t, words[0], "produce", topic, "--brokers", addr)
	produce.Stdin = strings.NewReader("two lamps\n")
	output(t, produce)
	require.NoError(t, cmd.Process.Signal(syscall.SIGHUP))
	require.Equal(t, "two lamps\n", output(t, command(t, words[0], "consume", topic, "--brokers", addr, "--offset", "0", "--exit-at-end", "--format", `%v\n`)))
	server.stop(t, hang)
	await("STOPPING=1")
}
