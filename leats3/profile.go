package leats3

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/leatlog/leat/internal/base/textfile"
)

// profile is a section of AWS's shared config and credentials files.
type profile struct {
	name     string
	paths    [2]string         // the config file, and the credentials file, which takes precedence
	settings map[string]string // a nested setting is named parent.child
}

// loadProfile reads the profile that the environment selects. The default profile need not exist.
func loadProfile() (profile, error) {
	p := profile{name: cmp.Or(os.Getenv("AWS_PROFILE"), "default")}
	if home, err := os.UserHomeDir(); err == nil {
		p.paths = [2]string{filepath.Join(home, ".aws", "config"), filepath.Join(home, ".aws", "credentials")}
	}
	p.paths[0] = cmp.Or(os.Getenv("AWS_CONFIG_FILE"), p.paths[0])
	p.paths[1] = cmp.Or(os.Getenv("AWS_SHARED_CREDENTIALS_FILE"), p.paths[1])
	return p.reload()
}

func (p profile) reload() (profile, error) {
	p.settings = make(map[string]string)
	found, missing := p.name == "default", false
	for _, path := range p.paths {
		text, err := textfile.Read(path, textfile.ConfigBytesMax)
		// A service often cannot enter its home directory, and then has no default profile.
		if errors.Is(err, fs.ErrPermission) && p.name == "default" {
			if _, statErr := os.Stat(path); statErr != nil {
				continue
			}
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
			missing = true
			continue
		} else if err != nil {
			return profile{}, err
		}
		sections := parseSections(string(text))
		for _, name := range []string{p.name, "profile " + p.name} {
			if settings, ok := sections[name]; ok {
				found = true
				maps.Copy(p.settings, settings)
			}
		}
		if name := p.settings["services"]; name != "" {
			maps.Copy(p.settings, sections["services "+name])
		}
	}
	if !found {
		err := fmt.Errorf("AWS_PROFILE names the profile %q, which is in neither %s nor %s", p.name, p.paths[0], p.paths[1])
		if missing { // like other credentials, the file may arrive later
			err = denied{err}
		}
		return profile{}, err
	}
	return p, nil
}

// parseSections parses an INI file. Like AWS's SDK, it skips the lines that it does not understand.
func parseSections(text string) map[string]map[string]string {
	sections := make(map[string]map[string]string)
	var section map[string]string
	var parent string // a setting without a value, to which the lines with a deeper indent belong
	var parentIndent int
	for line := range strings.Lines(text) {
		indent := len(line) - len(strings.TrimLeft(line, " \t"))
		line = " " + line
		for _, comment := range []string{" #", " ;", "\t#", "\t;"} {
			line, _, _ = strings.Cut(line, comment)
		}
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "["); ok {
			name, _, _ = strings.Cut(name, "]")
			name = strings.Join(strings.Fields(name), " ")
			if sections[name] == nil {
				sections[name] = make(map[string]string)
			}
			section, parent = sections[name], ""
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		if !ok || section == nil {
			continue
		}
		key, value = strings.ToLower(strings.TrimSpace(key)), strings.Trim(value, " \t\"'")
		switch {
		case parent != "" && indent > parentIndent:
			section[parent+"."+key] = value
		case value == "":
			parent, parentIndent = key, indent
		default:
			section[key], parent = value, ""
		}
	}
	return sections
}
