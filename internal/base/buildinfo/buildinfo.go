// Package buildinfo reports the version and commit of leat in the running program.
package buildinfo

import (
	"cmp"
	"regexp"
	"runtime/debug"
	"strings"
)

// A release sets these with the linker's -X flag. Otherwise Go's build information applies.
var version, commit string

const (
	module       = "github.com/leatlog/leat"
	commitDigits = 12 // as in a pseudo-version
)

// Read returns leat's version, or "(devel)", and its abbreviated commit, or "" if that is unknown.
func Read() (string, string) {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = new(debug.BuildInfo)
	}
	v, c := fromBuild(info)
	c = cmp.Or(commit, c)
	return cmp.Or(version, v, "(devel)"), c[:min(len(c), commitDigits)]
}

// Version returns leat's version for lists of nodes. A build without a version is named by its commit, if that is known.
func Version() string {
	v, c := Read()
	if v == "(devel)" && c != "" {
		return v + " " + c
	}
	return v
}

// A node registers with its cluster as softwarePrefix and its version. Releases up to 0.5.0 all register as unversioned.
const (
	softwarePrefix = "leat/"
	unversioned    = "leat/0"
)

// Software returns the text with which a node of this build registers.
func Software() string { return softwarePrefix + Version() }

// VersionOf returns the version in the text with which a node has registered, or "" if it has none.
func VersionOf(software string) string {
	if software == unversioned {
		return ""
	}
	return strings.TrimPrefix(software, softwarePrefix)
}

// Describe returns the text with which a node has registered, for messages.
func Describe(software string) string {
	if software == unversioned {
		return "leat 0.5.0 or earlier"
	}
	return software
}

// pseudoVersion matches the time and commit at the end of a version without a tag.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})(\+dirty)?$`)

// fromBuild finds leat in a program's build information, whose revision is that of the main module.
func fromBuild(info *debug.BuildInfo) (version, commit string) {
	if info.Main.Path == module {
		version = info.Main.Version
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return version, s.Value
			}
		}
	}
	for _, m := range info.Deps {
		if m.Path == module {
			version = cmp.Or(m.Replace, m).Version
		}
	}
	if m := pseudoVersion.FindStringSubmatch(version); m != nil {
		commit = m[1]
	}
	return version, commit
}
