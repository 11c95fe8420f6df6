package main

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The users of a mirror on Kafka's authenticated listener. Each one's password is its name.
const (
	sourceUser = "source"
	targetUser = "target"
)

// mirrorACL is a permission that a mirror needs.
type mirrorACL struct {
	user      string
	operation kmsg.ACLOperation
	kind      kmsg.ACLResourceType
	prefix    string // of the resource, before the mirror's name
}

var (
	atLeastOnceACLs = []mirrorACL{
		{sourceUser, kmsg.ACLOperationRead, kmsg.ACLResourceTypeTopic, "from-"},
		{sourceUser, kmsg.ACLOperationDescribeConfigs, kmsg.ACLResourceTypeTopic, "from-"},
		{sourceUser, kmsg.ACLOperationDelete, kmsg.ACLResourceTypeTopic, "from-"}, // for --delete-after
		{sourceUser, kmsg.ACLOperationRead, kmsg.ACLResourceTypeGroup, "leat-mirror."},
		{targetUser, kmsg.ACLOperationWrite, kmsg.ACLResourceTypeTopic, "to-"},
		{targetUser, kmsg.ACLOperationDescribeConfigs, kmsg.ACLResourceTypeTopic, "to-"},
		{targetUser, kmsg.ACLOperationCreate, kmsg.ACLResourceTypeTopic, "to-"}, // for a missing topic
	}
	exactlyOnceACLs = slices.Concat(atLeastOnceACLs, []mirrorACL{
		{targetUser, kmsg.ACLOperationRead, kmsg.ACLResourceTypeTopic, "to-"},
		{targetUser, kmsg.ACLOperationRead, kmsg.ACLResourceTypeGroup, "leat-mirror-checkpoints."},
		{targetUser, kmsg.ACLOperationWrite, kmsg.ACLResourceTypeTransactionalId, "leat-mirror."},
	})
)

// mirrorACLs checks that the documented ACLs suffice on Kafka, and that a mirror reports the lack of
// each one. Kafka is both the source and the target.
func mirrorACLs(t *trial) string {
	for _, user := range []string{sourceUser, targetUser} {
		t.must(os.WriteFile(filepath.Join(t.dir, user), []byte(user), 0o600))
	}
	broker := t.target.bootstrap()
	var steps []func()
	for mode, acls := range map[string][]mirrorACL{atLeastOnce: atLeastOnceACLs, exactlyOnce: exactlyOnceACLs} {
		steps = append(steps, func() {
			name := "acls-" + mode
			m, w := t.startWithACLs(name, mode, acls)
			t.awaitDeleted(broker, w.topic)
			t.must(m.stop())
			w.write(5)
			t.start(m) // resumes from a checkpoint
			t.awaitDeleted(broker, w.topic)
			t.must(m.stop())
			if t.logged(m, "AUTHORIZATION_FAILED") {
				t.failf("%s was denied a request", name)
			}
			t.requireOnce(name, t.consume(broker, "to-"+name), w)
		})
	}
	steps = append(steps, func() {
		for i := range exactlyOnceACLs {
			mode, acls := exactlyOnce, exactlyOnceACLs
			if i < len(atLeastOnceACLs) {
				mode, acls = atLeastOnce, atLeastOnceACLs
			}
			m, _ := t.startWithACLs(fmt.Sprint("acls-without-", i), mode, slices.Delete(slices.Clone(acls), i, i+1))
			t.awaitLog(m, "AUTHORIZATION_FAILED")
			t.must(m.stop())
		}
	})
	t.together(steps...)
	return ""
}

// startWithACLs grants ACLs, and starts a mirror from the topic from-NAME to the missing to-NAME.
func (t *trial) startWithACLs(name, mode string, acls []mirrorACL) (*node, *sequences) {
	req := kmsg.NewPtrCreateACLsRequest()
	for _, acl := range acls {
		req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
			Principal: "User:" + acl.user, Host: "*", Operation: acl.operation, PermissionType: kmsg.ACLPermissionTypeAllow,
			ResourceType: acl.kind, ResourceName: acl.prefix + name, ResourcePatternType: kmsg.ACLResourcePatternTypeLiteral,
		})
	}
	resp, err := req.RequestWith(t.ctx, t.connect(t.target.bootstrap()))
	t.must(err)
	for _, created := range resp.Results {
		t.must(kerr.ErrorForCode(created.ErrorCode))
	}
	// The broker applies metadata in order, so it has the ACLs once it accepts a record for this topic.
	w := t.newSequences(t.target.bootstrap(), name, "from-"+name, 1)
	w.write(5)
	login := t.target.listeners.login
	return t.startMirror(name, login, login, mirrorModes[mode], "--topic", w.topic+"=to-"+name, "--delete-after", "1ms",
		"--user", sourceUser, "--password-file", filepath.Join(t.dir, sourceUser), "--sasl-mechanism", "PLAIN",
		"--target-user", targetUser, "--target-password-file", filepath.Join(t.dir, targetUser), "--target-sasl-mechanism", "PLAIN"), w
}

// awaitDeleted waits until a topic with one partition has no records.
func (t *trial) awaitDeleted(broker, topic string) {
	admin := t.admin(broker)
	ends, err := admin.ListEndOffsets(t.ctx, topic)
	t.must(cmp.Or(err, ends.Error()))
	t.await("the deletion of the records of "+topic, func() bool {
		starts, err := admin.ListStartOffsets(t.ctx, topic)
		t.must(cmp.Or(err, starts.Error()))
		return starts[topic][0].Offset == ends[topic][0].Offset
	})
}
