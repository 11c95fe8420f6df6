package main

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/remote"
	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/leattest"
)

// jsonOutput is one form of what a command prints with --json.
type jsonOutput struct {
	value any    // a struct, or a slice of structs
	when  string // continues "--json prints an object"
}

var serveOutputs = []jsonOutput{{serve.Ready{}, "once clients can connect"}, {[]serve.GivenSetting{}, "if --check is set"}}

var jobOutputs = []jsonOutput{{[]changedJob{}, "if you name jobs"}, {changedJobs{}, "if you select jobs with --state, --key or --all"}}

// jsonOutputs has the output types of every command, for the manual.
var jsonOutputs = map[string][]jsonOutput{
	"acl allow":             {{value: []listedRule{}}},
	"acl delete":            {{value: []listedRule{}}},
	"acl deny":              {{value: []listedRule{}}},
	"acl explain":           {{value: explained{}}},
	"acl list":              {{value: []listedRule{}}},
	"backup copy":           {{value: archive.Copied{}}},
	"backup list":           {{value: leat.BackupInfo{}}},
	"backup restore":        {{restoredBackup{}, "if the backup is in a bucket"}, {restoredDirectory{}, "if the backup is a directory"}},
	"backup verify":         {{value: remote.Verified{}}},
	"bench consume":         {{value: benchResult{}}},
	"bench produce":         {{value: benchResult{}}},
	"cluster backup":        {{backupResult{}, "for each successful backup"}},
	"cluster drain":         {{value: drainedNode{}}},
	"cluster finalize":      {{value: finalized{}}},
	"cluster join":          serveOutputs,
	"cluster reassign":      {{[]reassignment{}, "for the partitions that move"}},
	"cluster recover":       {{value: recovery.Report{}}},
	"cluster remove":        {{value: removedNode{}}},
	"cluster replicate":     {{value: factorChange{}}},
	"cluster restore":       {{value: restoredDirectory{}}},
	"cluster status":        {{value: clusterStatus{}}},
	"console":               {{object("console"), "with the console's URL"}},
	"consume":               {{printedRecord{}, "on one line for each record"}},
	"erase":                 {{value: erasure{}}},
	"group delete":          {{value: []deletedGroup{}}},
	"group describe":        {{value: []describedGroup{}}},
	"group list":            {{value: []listedGroup{}}},
	"group reset":           {{value: resetGroup{}}},
	"mirror groups":         {{[]translatedOffset{}, "with the offsets that are committed on the target"}},
	"mirror run":            {{mirrorResult{}, "at the end of a run with --exit-at-end"}},
	"produce":               {{produced{}, "at the end"}, {stored{}, "for each record instead, if --offsets is set"}},
	"queue cancel":          jobOutputs,
	"queue config":          {{[]adminclient.QueueSetting{}, "when it shows the settings"}, {changes("queue", "altered"), "when it changes settings"}},
	"queue delete":          {{value: changes("queue", "deleted")}},
	"queue describe":        {{value: []adminclient.Queue{}}},
	"queue detach":          {{value: changes("topic", "detached")}},
	"queue discard":         jobOutputs,
	"queue jobs":            {{value: listedJobs{}}},
	"queue list":            {{value: []adminclient.Queue{}}},
	"queue pause":           {{value: changes("queue", "paused")}},
	"queue redrive":         {{value: []redrivenQueue{}}},
	"aggregate delete":      {{value: []deletedTopic{}}},
	"aggregate list":        {{value: []aggregatestate.Status{}}},
	"queue reschedule":      {{value: []changedJob{}}},
	"queue resume":          {{value: changes("queue", "resumed")}},
	"queue run":             jobOutputs,
	"queue schedule delete": {{value: changes("schedule", "deleted")}},
	"queue schedule list":   {{value: []listedSchedule{}}},
	"queue schedule set":    {{value: changes("schedule", "set")}},
	"quota delete":          {{value: object("", "altered")}},
	"quota list":            {{value: []listedQuota{}}},
	"quota set":             {{value: object("", "altered")}},
	"convert":               {{value: converted{}}},
	"salvage":               {{value: salvaged{}}},
	"serve":                 serveOutputs,
	"stream read":           {{printedEvent{}, "on one line for each event or deletion"}},
	"stream delete":         {{value: deletedStream{}}},
	"table get":             {{value: printedRecord{}}},
	"table scan":            {{printedRecord{}, "on one line for each row"}},
	"table put":             {{value: stored{}}},
	"table delete":          {{value: stored{}}},
	"topic alter":           {{value: []alteredTopic{}}},
	"topic create":          {{value: []createdTopic{}}},
	"topic delete":          {{value: []deletedTopic{}}},
	"topic describe":        {{value: []describedTopic{}}},
	"topic list":            {{value: []listedTopic{}}},
	"user delete":           {{value: object("user", "deleted")}},
	"user list":             {{value: []listedUser{}}},
	"user set":              {{value: object("user", "set")}},
}

// printedRecord adds the fields that recordjson writes without a struct.
type printedRecord struct {
	recordjson.Record
	KeySchemaID   int    `json:"key_schema_id,omitempty"`
	KeyDecoded    any    `json:"key_decoded,omitempty"`
	KeyError      string `json:"key_error,omitempty"`
	ValueSchemaID int    `json:"value_schema_id,omitempty"`
	ValueDecoded  any    `json:"value_decoded,omitempty"`
	ValueError    string `json:"value_error,omitempty"`
}

// printedEvent adds the fields that jsonEventWriter writes.
type printedEvent struct {
	Version int64 `json:"version"`
	Deleted bool  `json:"deleted"`
	printedRecord
}

// object returns a struct for output that has no type of its own: a string field unless name is "", and
// a boolean field for each verb.
func object(name string, verbs ...string) any {
	var fields []reflect.StructField
	add := func(name string, typ reflect.Type) {
		fields = append(fields, reflect.StructField{Name: strings.ToUpper(name), Type: typ, Tag: reflect.StructTag(`json:"` + name + `"`)})
	}
	if name != "" {
		add(name, reflect.TypeFor[string]())
	}
	for _, verb := range verbs {
		add(verb, reflect.TypeFor[bool]())
	}
	return reflect.Zero(reflect.StructOf(fields)).Interface()
}

// changes returns a slice of structs for the output of changeEach.
func changes(kind, verb string) any {
	return reflect.Zero(reflect.SliceOf(reflect.TypeOf(object(kind, verb)))).Interface()
}

// TestDocumentedJSONMatchesOutput compares jsonOutputs with what commands print, above all for those that print maps.
func TestDocumentedJSONMatchesOutput(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	root := newApp(nil, nil, nil, env{}.get).root()
	check := func(line string) {
		args := strings.Fields(line)
		cmd, _, err := root.Find(args)
		require.NoError(t, err)
		stdout := mustLeat(t, "k:\x00\x00\x00\x00\x01{}\n", append(args, "--json", "--brokers", brokers)...)
		require.Contains(t, stdout, "{", line)
		for _, o := range jsonOutputs[strings.TrimPrefix(cmd.CommandPath(), "leat ")] {
			decoder := json.NewDecoder(strings.NewReader(stdout))
			decoder.DisallowUnknownFields()
			if err = decoder.Decode(reflect.New(reflect.TypeOf(o.value)).Interface()); err == nil {
				return
			}
		}
		t.Errorf("leat %s prints no documented type: %v\n%s", line, err, stdout)
	}
	for _, line := range []string{
		"topic create t", "topic list", "topic describe t", "topic alter t -c retention.ms=3600000",
		"produce t -K :", "produce t -K : --offsets", "consume t -n 1 --decode", "cluster status",
		"user set ada --new-password-file " + passwordFile(t, "secret"), "user list", "user delete ada",
		"quota set --of-user ada --produce 1MiB", "quota list", "quota delete --of-user ada",
		"queue schedule set s --topic t --every 1h", "queue schedule list", "queue schedule delete s",
	} {
		check(line)
	}
	fillQueue(t, log, "q")
	for _, line := range []string{
		"queue list", "queue describe q", "queue jobs q", "queue config q", "queue config q -c share.delivery.count.limit=5",
		"queue pause q", "queue resume q", "queue cancel q mails:0:9", "queue cancel q --all", "topic delete t",
	} {
		check(line)
	}
}
