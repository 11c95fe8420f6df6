//go:build !race

package globals

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const module = "github.com/leatlog/leat"

// expvarRoute is the only accepted difference. Pebble imports expvar, and a route cannot be removed.
const expvarRoute = "route GET /debug/vars\n"

// loggerSetters are modules of the program that configure logging in their init, each with a further import. They are
// initialized long before capnslog, shortly before it, between it and dragonboat, and late.
var loggerSetters = map[string]string{"a.example": "io", "b.example": "net", "c.example": "net/http", "z.example": "net/http"}

const setter = `package setter
import ("log"; "log/slog"; "os"; _ %q)
func init() {
	if os.Args[1] == %q {
		slog.SetDefault(slog.New(slog.NewJSONHandler(os.Stdout, nil)))
		log.SetFlags(log.Lshortfile)
		log.SetPrefix("mine")
	}
}`

const useLog = `package main
import ("context"; "github.com/leatlog/leat")
func init() {
	use = func() {
		l, err := leat.Open(context.Background(), leat.Config{InMemory: true})
		if err == nil { err = l.Close() }
		if err != nil { panic(err) }
	}
}`

func read(t *testing.T, name string) string {
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	return string(b)
}

// states builds testdata/main.go with imports, and returns its output with each of the loggerSetters and with none.
func states(t *testing.T, imports ...string) map[string]string {
	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	version := regexp.MustCompile(`\ngo .*\n`).FindString(read(t, filepath.Join(root, "go.mod")))
	files := map[string]string{"go.mod": "module program" + version, "go.work": fmt.Sprintf("%suse .\nuse %q\n", version, root),
		"main.go": read(t, "testdata/main.go"), "imports.go": "package main\n"}
	if slices.Contains(imports, module) {
		files["use.go"] = useLog
	}
	all := map[string]string{"none": ""}
	for name, needs := range loggerSetters {
		files[name+"/go.mod"], files[name+"/setter.go"] = "module "+name+version, fmt.Sprintf(setter, needs, name)
		files["go.work"] += "use ./" + name + "\n"
		all[name], imports = "", append(imports, name)
	}
	for _, path := range imports {
		files["imports.go"] += fmt.Sprintf("import _ %q\n", path)
	}
	dir := t.TempDir()
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(name)), 0o755))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-mod=readonly", "-ldflags=-s", "-o", "program.exe")
	build.Dir = dir
	build.Env = append(build.Environ(), "GOWORK="+filepath.Join(dir, "go.work"))
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
	for name := range all {
		out, err := exec.CommandContext(t.Context(), filepath.Join(dir, "program.exe"), name).CombinedOutput()
		require.NoError(t, err, "%s", out)
		all[name] = strings.Replace(string(out), expvarRoute, "", 1)
	}
	return all
}

func publicPackages(t *testing.T) (paths []string) {
	for _, m := range regexp.MustCompile(`(?m)^package \w+ // import "(.*)"`).FindAllStringSubmatch(read(t, "../../../docs/api.txt"), -1) {
		paths = append(paths, m[1])
	}
	require.Contains(t, paths, module)
	return paths
}

func TestAllPackagesKeepGlobalState(t *testing.T) {
	require.Equal(t, states(t), states(t, publicPackages(t)...))
	require.Contains(t, read(t, "../../../docs/reference/security.md"), "/debug/vars")
}

// One package may lack the remedy that another brings.
func TestEachPackageKeepsGlobalState(t *testing.T) {
	testenv.SoakOnly(t, "links a program for each package")
	without := states(t)
	for _, path := range publicPackages(t) {
		require.Equal(t, without, states(t, path), path)
	}
}
