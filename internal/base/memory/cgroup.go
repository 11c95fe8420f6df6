package memory

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// cgroupLimit returns the lowest memory limit of this process's cgroup and its ancestors, or math.MaxInt64 if none is
// visible, as on systems other than Linux. root is the root directory.
//
// A container without a cgroup namespace sees the host's path, but has its own cgroup at the mount point. The search
// of the ancestors ends there.
func cgroupLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	cgroups, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return limit
	}
	for line := range strings.Lines(string(cgroups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3) // hierarchy, controllers, path
		if len(fields) < 3 {
			continue
		}
		mount, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if slices.Contains(strings.Split(fields[1], ","), "memory") { // version 1
			mount, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		} else if fields[1] != "" {
			continue
		}
		for dir, last := path.Join("/", fields[2]), ""; dir != last; dir, last = path.Dir(dir), dir {
			for _, file := range files {
				limit = min(limit, readLimit(root, path.Join(mount, dir, file)))
			}
		}
	}
	return limit
}

// readLimit returns the number in a file, or math.MaxInt64 if the file is missing or says "max".
func readLimit(root fs.FS, name string) int64 {
	text, err := fs.ReadFile(root, name)
	if err != nil {
		return math.MaxInt64
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil || n <= 0 {
		return math.MaxInt64
	}
	return n
}
