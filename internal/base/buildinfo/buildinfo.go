// Package buildinfo reports the version and commit of leat in the running program.
package buildinfo

import (
	"cmp"
	"regexp"
	"runtime/debug"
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
