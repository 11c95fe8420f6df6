//go:build unix

package main

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/testenv"
)

// shellPaths are written as in a script.
var shellPaths = []string{"~/data", "~leat", "$HOME/data", "a/${dir}/data", "$(pwd)/data", "`pwd`/data", "%APPDATA%/data", "%S/data", "{{ dir }}/data",
	`"/var/data"`, `'/var/data'`, `a/"my data"/b`, "“/var/data”", "data # the disk", "data ; the disk", "data;", "data\r/a", "\u200bdata", `my\ data`}

// sources gives a setting to serve in each possible way. It returns the environment and the arguments.
var sources = map[string]func(t *testing.T, name, value string) (env, []string){
	"flag": func(_ *testing.T, name, value string) (env, []string) {
		return nil, []string{"--" + name + "=" + value}
	},
	"variable": func(_ *testing.T, name, value string) (env, []string) { return env{settings.EnvName(name): value}, nil },
	"YAML": func(t *testing.T, name, value string) (env, []string) {
		return nil, []string{"--config", testenv.File(t, "leat.yaml", name+": "+strconv.Quote(value))}
	},
	"properties": func(t *testing.T, name, value string) (env, []string) {
		if name == "dir" {
			name = "log.dirs"
		}
		return nil, []string{"--config", testenv.File(t, "server.properties", name+"="+strings.NewReplacer(`\`, `\\`, "\r", `\r`).Replace(value))}
	},
}

// It is not parallel, because it changes the working directory.
func TestLiteralDataDirectory(t *testing.T) {
	for _, path := range shellPaths {
		t.Chdir(t.TempDir())
		for source, give := range sources {
			e, args := give(t, "dir", path)
			r := e.run(t, append([]string{"serve", "--check"}, args...)...)
			assert.Equal(t, exitUsage, r.status, "%s: %s", source, path)
			assert.Contains(t, r.stderr, "would become part of the name", source)
		}
		require.NoError(t, os.MkdirAll(path, 0o700))
		for _, give := range sources {
			e, args := give(t, "dir", path)
			r := e.run(t, append([]string{"serve", "--check"}, args...)...)
			assert.Contains(t, r.stdout, "dir: "+strconv.Quote(path), r.stderr)
		}
	}
}

func TestCommandsCreateNoLiteralDirectory(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "$HOME", "data")
	for _, args := range [][]string{
		{"serve", "--listen", "127.0.0.1:0", "--dir", dir},
		{"serve", "--listen", "127.0.0.1:0", "--in-memory", "--bucket", "file://" + dir},
		{"backup", "restore", t.TempDir(), dir},
		{"backup", "restore", "file://" + t.TempDir(), dir},
		{"cluster", "restore", t.TempDir(), "--dir", dir},
		{"cluster", "backup", dir, "--brokers", "127.0.0.1:0"},
		{"backup", "copy", "file://" + t.TempDir(), "file://" + dir},
	} {
		r := env{}.run(t, args...)
		assert.Equal(t, exitUsage, r.status, args)
		assert.Contains(t, r.stderr, "would become part of the name", args)
		require.NoDirExists(t, filepath.Dir(dir))
	}
}

// fileUses returns, for each flag that names a file, a command line that reads the file. FILE stands for its name.
// The commands fail before they connect, and nothing can listen on port 0.
func fileUses(t *testing.T) (ofServe, ofOthers map[string]string) {
	_, cert, key := certtest.New(t).Sign(t)
	pem := testenv.File(t, "node.pem", string(cert)+string(key))
	withTLS := " --tls-cert " + pem + " --tls-key " + pem
	const node = "--node-id 1 --raft-listen 127.0.0.1:2 --listen 127.0.0.1:1 --seeds 1=127.0.0.1:2"
	ofServe = map[string]string{ // the other flags that the setting needs
		"tls-cert":              "--tls-key " + pem,
		"tls-key":               "--tls-cert " + pem,
		"tls-client-ca":         withTLS,
		"raft-tls-ca":           node + withTLS,
		"admin-password-file":   "--admin root",
		"token-keys":            "",
		"dir-key-file":          "",
		"bucket-key-file":       "--bucket file://" + t.TempDir(),
		"console-password-file": "--console 127.0.0.1:0",
		"schema-registry-ca":    "--console 127.0.0.1:0 --schema-registry https://127.0.0.1:0",
	}
	const list, mirror = "topic list --brokers 127.0.0.1:0 ", "mirror run m --topic t --brokers 127.0.0.1:0 --target-brokers 127.0.0.1:0 "
	bucket := " file://" + t.TempDir()
	ofOthers = map[string]string{
		"config":               "serve --config FILE",
		"config of join":       "cluster join --config FILE",
		"listener":             "serve --check --in-memory --listener a.listen=127.0.0.1:0 --listener a.admin=root --listener a.admin-password-file=FILE",
		"command-config":       list + "--command-config FILE",
		"tls-ca":               list + "--tls-ca FILE",
		"tls-cert":             list + "--tls-cert FILE --tls-key " + pem,
		"tls-key":              list + "--tls-key FILE --tls-cert " + pem,
		"password-file":        list + "--user ada --password-file FILE",
		"token-file":           list + "--token-file FILE",
		"target-config":        mirror + "--target-config FILE",
		"target-tls-ca":        mirror + "--target-tls-ca FILE",
		"target-tls-cert":      mirror + "--target-tls-cert FILE --target-tls-key " + pem,
		"target-tls-key":       mirror + "--target-tls-key FILE --target-tls-cert " + pem,
		"target-password-file": mirror + "--target-user ada --target-password-file FILE",
		"target-token-file":    mirror + "--target-token-file FILE",
		"new-password-file":    "user set ada --brokers 127.0.0.1:0 --new-password-file FILE",
		"listen-tls-cert":      "console --brokers 127.0.0.1:0 --listen-tls-cert FILE --listen-tls-key " + pem,
		"listen-tls-key":       "console --brokers 127.0.0.1:0 --listen-tls-key FILE --listen-tls-cert " + pem,
		"schema-registry-ca":   "consume t --brokers 127.0.0.1:0 --schema-registry https://127.0.0.1:0 --schema-registry-ca FILE",
		"bucket-key-file":      "backup list --bucket-key-file FILE" + bucket,
		"to-key-file":          "backup copy --to-key-file FILE" + bucket + " file://" + t.TempDir(),
		"dir-bucket-key-file":  "topic list --dir-bucket-key-file FILE --dir " + t.TempDir() + " --dir-bucket" + bucket,
		"dir-key-file":         "topic list --dir-key-file FILE --dir " + t.TempDir(),
		"others":               "cluster recover --lost 2 --others FILE --dir " + t.TempDir(),
	}
	return ofServe, ofOthers
}

// runWithEachFile calls check with the result of every use of a file.
func runWithEachFile(t *testing.T, file string, check func(use string, r result)) {
	ofServe, ofOthers := fileUses(t)
	for flag, needs := range ofServe {
		for source, give := range sources {
			e, args := give(t, flag, file)
			check(flag+" from "+source, e.run(t, slices.Concat(strings.Fields("serve --check --in-memory "+needs), args)...))
		}
	}
	for use, line := range ofOthers {
		args := strings.Fields(line)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "FILE", file)
		}
		check(use, env{}.run(t, args...))
	}
}

func TestFileUsesListsEveryFlag(t *testing.T) {
	t.Parallel()
	ofServe, ofOthers := fileUses(t)
	listed := slices.Concat(slices.Collect(maps.Keys(ofServe)), slices.Collect(maps.Keys(ofOthers)))
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if strings.Contains(f.Usage, "`file") {
				assert.Contains(t, listed, f.Name)
			}
		})
		for _, c := range cmd.Commands() {
			visit(c)
		}
	}
	visit(newApp(nil, nil, nil, env{}.get).root())
}

// The systemd unit restarts the server after status 1, but not after status 2.
func TestMissingFileExitsWithStatus1(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "$NAME")
	runWithEachFile(t, file, func(use string, r result) {
		assert.Equal(t, exitFailed, r.status, "%s: %s", use, r.stderr)
		assert.Contains(t, r.stderr, file+": no such file", use)
	})
}

func TestEndlessFileIsRejected(t *testing.T) {
	t.Parallel()
	const endless = "/dev/zero"
	runWithEachFile(t, endless, func(use string, r result) {
		assert.Equal(t, exitFailed, r.status, "%s: %s", use, r.stderr)
		assert.Contains(t, r.stderr, endless+": file is too large: the limit is", use)
	})
	_, err := leat.KafkaTLSFiles(endless, endless)
	require.ErrorContains(t, err, "file is too large")
}
