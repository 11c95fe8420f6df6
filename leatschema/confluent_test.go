package leatschema

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

// TestAgreesWithConfluentDeserializers decodes the generated records of testdata/confluent.py.
func TestAgreesWithConfluentDeserializers(t *testing.T) {
	testenv.SoakOnly(t, "runs Confluent's Python client")
	const schemasPerFormat = 200
	var generated struct {
		Schemas map[string]document // by path; Protobuf as a descriptor
		Texts   map[string]string   // of the Protobuf schemas
		Cases   []struct {
			Record []byte
			Want   any
		}
	}
	out := run(t, confluentPython(t), "-B", "testdata/confluent.py", fmt.Sprint(testenv.Seed()), fmt.Sprint(schemasPerFormat))
	require.NoError(t, json.Unmarshal(out, &generated))
	require.Greater(t, len(generated.Cases), 2*schemasPerFormat)
	t.Logf("%d records", len(generated.Cases))
	for _, formats := range []string{"text", "descriptor", "text and descriptor"} {
		t.Run(formats, func(t *testing.T) {
			r, _ := openInMemory(t, func(w http.ResponseWriter, r *http.Request) {
				d, ok := generated.Schemas[r.URL.Path]
				if !ok || strings.HasPrefix(r.URL.Path, "/subjects/") && r.FormValue("deleted") != "true" {
					http.NotFound(w, r)
					return
				}
				if text := generated.Texts[r.URL.Path]; text != "" && (formats == "text" || r.FormValue("format") == "") {
					if d.Text = text; formats == "descriptor" {
						d.Text = "does not compile"
					}
				}
				_ = json.NewEncoder(w).Encode(d)
			})
			for _, c := range generated.Cases {
				path := fmt.Sprint("/schemas/ids/", binary.BigEndian.Uint32(c.Record[1:]))
				schema := cmp.Or(generated.Texts[path], generated.Schemas[path].Text)
				text, err := decodeFramed(t.Context(), r, c.Record)
				require.NoError(t, err, "record %x of %s", c.Record, schema)
				var got any
				decoder := json.NewDecoder(strings.NewReader(text))
				decoder.UseNumber()
				require.NoError(t, decoder.Decode(&got), text)
				if formats == "text" && strings.HasSuffix(text, isGuess+`"}`) { // this text is the source, so the guess must be right
					got = got.(map[string]any)["@raw"]
				}
				require.Equal(t, c.Want, tagNumbers(got, c.Want), "record %x of %s", c.Record, schema)
			}
		})
	}
}

// tagNumbers replaces each number in got with its counterpart in want, if that has the same value.
func tagNumbers(got, want any) any {
	object, _ := want.(map[string]any)
	switch got := got.(type) {
	case map[string]any:
		for key := range got {
			got[key] = tagNumbers(got[key], object[key])
		}
	case []any:
		list, _ := want.([]any)
		for i := range min(len(got), len(list)) {
			got[i] = tagNumbers(got[i], list[i])
		}
	case json.Number:
		if text, ok := object["@exact"].(string); ok {
			a, _ := new(big.Rat).SetString(text)
			if b, _ := new(big.Rat).SetString(got.String()); a.Cmp(b) == 0 {
				return want
			}
		} else if text, ok := object["@float"].(string); ok {
			exact, _ := strconv.ParseFloat(text, 64)
			double, _ := strconv.ParseFloat(got.String(), 64)
			if single, _ := strconv.ParseFloat(got.String(), 32); exact == double || exact == single { // Python widens a float
				return want
			}
		}
	}
	return got
}

// confluentPython returns a Python with the pinned packages, which it installs from PyPI unless python3 has them.
func confluentPython(t *testing.T) string {
	python, err := exec.LookPath("python3")
	if err != nil {
		t.Skip("needs python3 on PATH")
	}
	install := []string{"-m", "pip", "install", "--quiet", "--no-compile", "--requirement", "testdata/requirements.txt"}
	if exec.CommandContext(t.Context(), python, append(install, "--dry-run", "--no-index")...).Run() == nil {
		return python
	}
	venv := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), python, "-m", "venv", venv).CombinedOutput(); err != nil {
		t.Skipf("needs the package python3-venv: %v\n%s", err, out)
	}
	python = filepath.Join(venv, "bin", "python")
	run(t, python, install...)
	return python
}

func run(t *testing.T, program string, args ...string) []byte {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s", &stderr)
	return out
}
