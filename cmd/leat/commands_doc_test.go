package main

import (
	"cmp"
	"fmt"
	"io"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/test/golden"
)

// TestDocumentListsEveryCommand checks the manual's page of commands against their help, and against
// jsonOutputs and jsonNotes.
func TestDocumentListsEveryCommand(t *testing.T) {
	root := newApp(nil, io.Discard, io.Discard, env{}.get).root()
	p := commandPage{shown: make(map[reflect.Type]string), noted: make(map[string]bool)}
	p.WriteString("| Command | Purpose |\n|---|---|\n")
	for _, cmd := range root.Commands() {
		fmt.Fprintf(&p, "| %s | %s |\n", commandLink(cmd), markdown(cmd.Short))
	}
	p.WriteString("\n## Global flags\n")
	p.flags(root.PersistentFlags())
	for _, cmd := range root.Commands() {
		p.command(cmd, "##")
	}
	golden.Section(t, commandsPage, updateCommand, *updateDocs, func(string) string { return p.String() })

	var printing, listed []string
	eachCommand(root, func(_ *cobra.Command, path []string) {
		if path[0] != "completion" { // every other command prints JSON
			printing = append(printing, strings.Join(path, " "))
		}
	})
	for name := range jsonOutputs {
		listed = append(listed, name)
	}
	assert.ElementsMatch(t, printing, listed, "jsonOutputs must have the output type of every command")
	for field := range jsonNotes {
		assert.True(t, p.noted[field], "jsonNotes has %s, which no command prints", field)
	}
}

// commandPage builds the generated part of commands.md.
type commandPage struct {
	strings.Builder
	shown map[reflect.Type]string // the link to the command that has the table of a type
	noted map[string]bool         // the keys of jsonNotes that were looked up
}

func commandLink(cmd *cobra.Command) string {
	return fmt.Sprintf("[`%s`](#%s)", cmd.CommandPath(), strings.ReplaceAll(cmd.CommandPath(), " ", "-"))
}

// helpList matches the indented lines of a help text, which are the items of a list.
var helpList = regexp.MustCompile(`(\n  .*)+`)

func (p *commandPage) command(cmd *cobra.Command, heading string) {
	fmt.Fprintf(p, "\n%s %s\n\n", heading, cmd.CommandPath())
	if cmd.Name() == "completion" { // cobra writes its help
		p.WriteString("Prints a [completion script](cli.md#shell-completion) for `bash`, `zsh`, `fish` or `powershell`.\n")
		return
	}
	p.WriteString(helpList.ReplaceAllStringFunc(markdown(cmp.Or(cmd.Long, cmd.Short+".")), func(list string) string {
		return "\n" + strings.NewReplacer("\n    ", " ", "\n  ", "\n- ").Replace(list)
	}) + "\n")
	if len(cmd.Aliases) > 0 {
		fmt.Fprintf(p, "\nAlias: `%s`.\n", strings.Join(cmd.Aliases, "`, `"))
	}
	if cmd.HasSubCommands() {
		for _, sub := range cmd.Commands() {
			p.command(sub, heading+"#")
		}
		return
	}
	fmt.Fprintf(p, "\n```text\n%s\n```\n", cmd.UseLine())
	if cmd.Example != "" {
		fmt.Fprintf(p, "\nFor example:\n\n```sh%s\n```\n", strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n"))
	}
	name := strings.TrimPrefix(cmd.CommandPath(), "leat ")
	switch name {
	case "serve":
		for _, g := range serve.FlagGroups {
			fmt.Fprintf(p, "\n### %s\n", g.Title)
			p.flags(g.Of(cmd.LocalFlags()))
		}
		p.WriteString("\n### Output of serve\n")
	case "cluster join":
		p.WriteString("\nThe command has all flags of [`leat serve`](#leat-serve).\n")
	default:
		p.flags(cmd.LocalFlags())
	}
	for _, o := range jsonOutputs[name] {
		p.output(cmd, o)
	}
}

func (p *commandPage) flags(flags *pflag.FlagSet) {
	if flags.HasFlags() {
		p.WriteString("\n| Flag | Meaning |\n|---|---|\n")
	}
	flags.VisitAll(func(f *pflag.Flag) {
		value, _ := pflag.UnquoteUsage(f)
		cell := "`" + strings.TrimSpace("--"+f.Name+" "+strings.ReplaceAll(value, "|", `\|`)) + "`"
		if f.Shorthand != "" {
			cell += ", `-" + f.Shorthand + "`"
		}
		fmt.Fprintf(p, "| %s | %s |\n", cell, meaning(f))
	})
}

func (p *commandPage) output(cmd *cobra.Command, o jsonOutput) {
	typ, shape := reflect.TypeOf(o.value), "an object"
	if typ.Kind() == reflect.Slice {
		typ, shape = typ.Elem(), "an array of objects"
	}
	fmt.Fprintf(p, "\n`--json` prints %s", markdown(strings.TrimSpace(shape+" "+o.when)))
	if link, ok := p.shown[typ]; ok {
		fmt.Fprintf(p, ". The fields are listed under %s.\n", link)
		return
	}
	p.shown[typ] = commandLink(cmd)
	p.WriteString(":\n\n| Field | Type | Notes |\n|---|---|---|\n")
	p.fields(typ, "", make(map[reflect.Type]string))
}

// fields writes a row for each JSON field of a struct, and for the fields inside it. seen has the
// path at which the table has already listed a struct.
func (p *commandPage) fields(typ reflect.Type, prefix string, seen map[reflect.Type]string) {
	for f := range typ.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			p.fields(f.Type, prefix, seen)
			continue
		}
		if !f.IsExported() || name == "-" {
			continue
		}
		name = cmp.Or(name, f.Name)
		kind, inner, path := jsonType(f.Type)
		if strings.Contains(options, "omit") {
			kind += ", optional"
		} else if f.Type.Kind() == reflect.Pointer {
			kind += " or null"
		}
		key := typ.Name() + "." + name
		p.noted[key] = true
		if earlier, ok := seen[inner]; ok {
			kind, inner = kind+" like `"+earlier+"`", nil
		}
		fmt.Fprintf(p, "| `%s%s` | %s | %s |\n", prefix, name, kind, markdown(jsonNotes[key]))
		if inner != nil {
			seen[inner] = prefix + name
			p.fields(inner, prefix+name+path+".", seen)
		}
	}
}

// jsonType names the encoding of typ. If that contains objects, inner is their struct and path leads to them.
func jsonType(typ reflect.Type) (kind string, inner reflect.Type, path string) {
	switch typ {
	case reflect.TypeFor[time.Time]():
		return "time", nil, ""
	case reflect.TypeFor[[]byte]():
		return "base64", nil, ""
	}
	switch typ.Kind() {
	case reflect.Pointer:
		return jsonType(typ.Elem())
	case reflect.Slice:
		kind, inner, path = jsonType(typ.Elem())
		return "array of " + kind + "s", inner, "[]" + path
	case reflect.Map:
		kind, inner, path = jsonType(typ.Elem())
		return "map of " + kind + "s", inner, ".*" + path
	case reflect.Struct:
		return "object", typ, ""
	case reflect.String:
		return "string", nil, ""
	case reflect.Bool:
		return "boolean", nil, ""
	case reflect.Interface:
		return "any", nil, ""
	}
	return "number", nil, ""
}
