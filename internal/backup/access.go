package backup

import (
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// accessKinds are the kinds of access data, which a Source may be unable to read. Buckets store their names.
var accessKinds = []struct {
	kind         raftmeta.ResourceKind
	name, remedy string
}{
	{raftmeta.ResourceUser, "users", "pass --users"},
	{raftmeta.ResourceRules, "ACLs", "back up through a listener that enforces ACLs"},
	{raftmeta.ResourceQuota, "quotas", "back up through a listener that describes quotas"},
}

// accessOf names the kinds of access data in all.
func accessOf(all []Configured) (names []string) {
	for _, k := range accessKinds {
		if slices.ContainsFunc(all, func(c Configured) bool { return c.Kind == k.kind }) {
			names = append(names, k.name)
		}
	}
	return names
}

// inheritAccess adds the access data of the bucket's last upload to that of the staging directory, which may be new. It fails
// if neither tells whether the run would drop users.
func (r *run) inheritAccess(b Bucket) error {
	r.hadAccess = append(r.hadAccess, b.Access...)
	hasLastUpload := r.record.Bucket != "" && !r.record.AsOf.Before(b.AsOf)
	if b.AccessKnown || hasLastUpload || !slices.Contains(r.contents.Unread, raftmeta.ResourceUser) {
		return nil
	}
	return &engine.DirectoryError{Dir: r.Dir, Rule: "the previous backup in the bucket may have users, which this run would drop; pass --users. " +
		"For a backup without them, specify the staging directory of the last upload, or another directory and bucket prefix"}
}

// checkAccess fails if the previous backup has a kind of access data that the Source has not read. Data that the Source has
// read and found deleted leaves the backup.
func (r *run) checkAccess() error {
	for _, k := range accessKinds {
		if slices.Contains(r.hadAccess, k.name) && slices.Contains(r.contents.Unread, k.kind) {
			return &engine.DirectoryError{Dir: r.Dir, Rule: fmt.Sprintf("the previous backup has %s, which this run would drop; %s. "+
				"For a backup without them, specify another directory and bucket prefix", k.name, k.remedy)}
		}
	}
	return nil
}
