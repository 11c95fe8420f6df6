package deploy

import (
	"crypto/x509"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/certtest"
)

func TestSystemdUnit(t *testing.T) {
	needs(t, "systemd-analyze")
	// verify requires that the programs exist.
	text := strings.NewReplacer("/usr/bin/leat", "/bin/true", "/bin/kill", "/bin/true").Replace(read(t, "systemd/leat.service"))
	unit := write(t, filepath.Join(t.TempDir(), "leat.service"), text)
	out, err := command(t, "systemd-analyze", "verify", unit).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NotContains(t, string(out), "leat.service", "an invalid setting is only a warning")
	// The threshold is an exposure of 2.0, on a scale to 10.
	report := output(t, command(t, "systemd-analyze", "security", "--offline=true", "--threshold=20", unit))
	t.Log(regexp.MustCompile(`Overall exposure.*`).FindString(report))
}

// TestSystemdBootOrder checks that the boot starts the unit without waiting for it, and that the
// shutdown stops it.
func TestSystemdBootOrder(t *testing.T) {
	needs(t, "systemd-analyze")
	dir := t.TempDir()
	text := strings.NewReplacer("/usr/bin/leat", "/bin/true", "/bin/kill", "/bin/true").Replace(read(t, "systemd/leat.service"))
	write(t, filepath.Join(dir, "leat.service"), text)
	target := write(t, filepath.Join(dir, "booted.target"), "[Unit]\nWants=leat.service\n") // as WantedBy does
	cmd := command(t, "systemd-analyze", "verify", target, filepath.Join(dir, "leat.service"))
	cmd.Env = append(cmd.Env, "SYSTEMD_LOG_LEVEL=debug") // prints each unit with its implicit dependencies
	_, unit, _ := strings.Cut(output(t, cmd), "-> Unit leat.service:")
	for _, dependency := range []string{"WantedBy: booted.target", "After: basic.target", "Conflicts: shutdown.target", "Before: shutdown.target"} {
		require.Contains(t, unit, dependency)
	}
	require.NotContains(t, unit, "Before: booted.target")
}

// TestSystemdConfig checks the config file as it is shipped, and with its examples enabled.
func TestSystemdConfig(t *testing.T) {
	needs(t)
	im, dir := buildImage(t), t.TempDir()
	im.env = nil // the unit runs only the binary
	check := func(text string) string {
		return im.check(t, container{args: []string{"serve", "--config", write(t, filepath.Join(dir, "leat.yaml"), text)}})
	}
	text := read(t, "systemd/leat.yaml")
	require.NotContains(t, check(text), "insecure") // so every address is a loopback address

	ca := certtest.New(t)
	_, cert, key := ca.Sign(t, func(c *x509.Certificate) { c.DNSNames = []string{"h1.example.com"} })
	for name, text := range map[string]string{"cert.pem": string(cert), "key.pem": string(key), "ca.pem": string(ca.PEM), "admin-password": password, "bucket.key": bucketKey} {
		write(t, filepath.Join(dir, name), text)
	}
	text = regexp.MustCompile(`(?m)^listen:.*|^#(\w)`).ReplaceAllString(text, "$1")
	settings := check(strings.NewReplacer("/etc/leat", dir, "s3://name/prefix", "file://"+t.TempDir()).Replace(text))
	require.Contains(t, settings, "raft-tls-ca")
	require.Contains(t, settings, "bucket-key-file")
	require.NotContains(t, settings, "take-over")
}
