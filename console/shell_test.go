package console

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// TestCommandsPassNamesAsText runs the commands in a shell in which leat prints its arguments.
func TestCommandsPassNamesAsText(t *testing.T) {
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("bash is not installed")
	}
	pieces := []string{"-", "--", "-h", "a", " ", "'", `"`, `\`, "$HOME", "$(echo x)", "`echo x`", ";", "|", "&", "*", "?", "~", "#", "!", "{a,b}", "\n", "\r", "\t", "\x1b[2J", "\x7f", "\xff", "\u202e", "é", "7", "User:"}
	rng := rand.New(rand.NewPCG(22, 0))
	var script, want strings.Builder
	script.WriteString("leat() { printf '[%s]' \"$@\"; echo; }\n")
	add := func(command string, subcommand string, flags []string, operands ...string) {
		require.Equal(t, command, oneLine(command), "a page would change the command")
		script.WriteString(command + "\n")
		args := append(strings.Fields(subcommand), operands...)
		if args = append(args, flags...); strings.HasPrefix(operands[0], "-") {
			args = append(append(append(strings.Fields(subcommand), flags...), "--"), operands...)
		}
		fmt.Fprintf(&want, "[%s]\n", strings.Join(args, "]["))
	}
	for i := range 150 {
		name := pieces[i%len(pieces)]
		for range i / len(pieces) {
			name += pieces[rng.IntN(len(pieces))]
		}
		add(produceCommand(&kgo.Record{Topic: name, Key: []byte("-k"), Value: []byte("v")}), "produce", []string{"--key=-k"}, name)
		add(produceCommand(&kgo.Record{Topic: name}), "produce", []string{"--input", "json"}, name)
		command := (&Console{user: name}).explainDenied(kerr.GroupAuthorizationFailed, access.OnGroup(kmsg.ACLOperationRead, name)).(*pageError).command
		if name == "*" {
			require.Empty(t, command, "it would allow everybody every group")
			continue
		}
		on := access.Resource{Type: kmsg.ACLResourceTypeGroup, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: name}
		if strings.HasPrefix(name, "User:") {
			name = "User:" + name
		}
		add(command, "acl allow", nil, name, "read", on.String())
	}
	shell := exec.CommandContext(t.Context(), bash)
	shell.Dir, shell.Stdin = t.TempDir(), strings.NewReader(script.String())
	got, err := shell.Output()
	require.NoError(t, err)
	require.Equal(t, want.String(), string(got))
	require.Empty(t, shellCommand("leat produce", []string{"a\x00b"}))
}
