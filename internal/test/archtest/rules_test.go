package archtest

// module is this module's path. Paths in the tables are relative to it; "" is the root package.
const module = "github.com/leatlog/leat"

// tiers lists every package of the module, from the bottom up. A package may import from its own tier and from lower ones.
// A path ending in /... matches a package and all below it, and the longest match wins.
var tiers = []struct {
	name     string
	packages []string
}{
	{"foundations", []string{
		"internal/base/...", "internal/recordbatch", "internal/wire/...", "internal/access/...", "internal/coordinator/...", "raftmeta",
		"internal/queue", "internal/queue/cron", "internal/table/keyshape", "internal/table/streamkey", "internal/tx/turn", "internal/cluster/placement", "internal/cluster/peer",
		"internal/backup/bucket/...", "leats3", "leatschema", "internal/directory/dirsocket",
	}},
	{"contract", []string{"internal/engine/...", "internal/cluster/clusterinfo"}},
	{"features", []string{
		"internal/topic/...", "internal/group/...", "internal/tx/...", "internal/table/...", "internal/queue/...",
		"internal/coordinator/coordhost", "internal/dial/protocol", "internal/dial/session", "internal/engine/errortable",
	}},
	// Nothing above this line depends on the store or the listener.
	{"store and listener", []string{
		"internal/store/...", "internal/directory/dirlock", "internal/directory/readonly",
		"internal/kafka", "internal/access/clientauth", "internal/coordinator/coordapi",
	}},
	{"Raft", []string{"internal/multiraft"}},
	{"upkeep", []string{
		"internal/engine/local", "internal/sim/seam", "internal/backup/...", "internal/queue/share",
		"internal/topic/maintenance", "internal/topic/policy", "internal/topic/erasure",
	}},
	{"engines", []string{"internal/standalone", "internal/cluster/...", "internal/directory/convert", "internal/directory/loss"}},
	{"adapters", []string{
		"internal/kafkabackend", "internal/operations", "internal/dial/client", "internal/dial/server", "internal/adminclient/...",
	}},
	{"API", []string{
		"", "console", "mirror/...", "leatprom", "internal/adminclient/backupsource", "internal/adminclient/inprocess",
		"leattest", "replication/...", "internal/sim/...",
	}},
	{"programs", []string{"cmd/...", "examples/..."}},
	{"tests", []string{"internal/test/...", "internal/cluster/clustertest", "internal/cluster/core/coretest", "deploy/..."}},
}

// public lists the packages intended for users. Examples may import no other package of the module.
var public = []string{
	"", "leattest", "leatprom", "leats3", "leatschema", "console", "mirror", "mirror/mirrorprom",
	"replication", "replication/replicationtest",
}

// owners lists restricted dependencies. Only the packages in from, and the tests of those in
// inTests, may import them.
var owners = []struct {
	dependency    string
	from, inTests []string
}{
	{
		dependency: "github.com/cockroachdb/pebble",
		from:       []string{"internal/store", "internal/store/cryptfs", "internal/store/db", "internal/store/diskfs", "internal/store/inuse", "internal/store/integrity", "internal/store/kv", "internal/store/overlay", "internal/store/purge", "internal/store/salvage", "internal/store/tuning", "internal/store/vlog", "internal/store/volume", "internal/sim/faultdisk", "internal/sim/plaintext", "internal/test/scale"},
		inTests:    []string{"", "cmd/leat", "internal/backup", "internal/test/damage", "internal/test/e2e/...", "internal/multiraft"}, // vfs, to inject crashes and a full disk into a Log, or into a backup at each write
	},
	{
		dependency: "github.com/lni/dragonboat",
		from:       []string{"internal/multiraft"},
	},
	{
		dependency: "github.com/minio/minio-go",
		from:       []string{"leats3", "internal/test/miniotest"},
	},
	{
		dependency: "github.com/aws",
		from:       []string{"leats3"},
	},
	{
		dependency: module + "/leats3", // a program that does not use S3 must not build minio-go
		from:       []string{"cmd/leat/internal/serve", "examples/recovertopic"},
		inTests:    []string{"leats3", "internal/test/..."},
	},
	{
		dependency: module + "/leatschema", // a program that embeds the console must not build its libraries unasked
		from:       []string{"cmd/leat/internal/settings"},
		inTests:    []string{"leatschema", "console"},
	},
	{
		dependency: "github.com/bufbuild/protocompile",
		from:       []string{"leatschema"},
	},
	{
		dependency: "google.golang.org/protobuf",
		from:       []string{"leatschema"},
	},
	{
		dependency: "github.com/prometheus/client_golang",
		from:       []string{"leatprom", "mirror/mirrorprom", "cmd/leat/internal/serve"},
		inTests:    []string{"cmd/leat", "deploy/dashboard"},
	},
}

// banned lists dependencies that non-test code must not have, even transitively, so that programs
// using leat need not build them.
var banned = []string{
	"github.com/nats-io",
	"github.com/stretchr/testify",
	"github.com/twmb/franz-go/pkg/kfake",
	"github.com/twmb/franz-go/pkg/kgo",
}

// exempt lists the exceptions to banned. Commands are never imported, test helpers are imported
// only by tests, and importing the console or the mirror is opt-in.
var exempt = map[string][]string{
	"console":                           {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"mirror":                            {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"mirror/mirrorprom":                 {"github.com/twmb/franz-go/pkg/kgo"},                                // imports mirror
	"examples/edge":                     {"github.com/twmb/franz-go/pkg/kgo"},                                // passes options to mirror.Remote
	"cmd/leat":                          {"github.com/twmb/franz-go/pkg/kgo"},                                // a client of any broker
	"cmd/leat/internal/cli":             {"github.com/twmb/franz-go/pkg/kgo"},                                // part of the command
	"cmd/leat/internal/decodebudget":    {"github.com/twmb/franz-go/pkg/kgo"},                                // part of the command
	"cmd/leat/internal/waiting":         {"github.com/twmb/franz-go/pkg/kgo"},                                // part of the command
	"cmd/leat/internal/serve":           {"github.com/twmb/franz-go/pkg/kgo"},                                // part of the command
	"cmd/leat/internal/settings":        {"github.com/twmb/franz-go/pkg/kgo"},                                // part of the command
	"internal/adminclient":              {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/adminclient/accessadmin":  {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/adminclient/backupsource": {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/test/kafkatest":           {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"internal/test/platform":            {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"internal/test/e2e/fixture":         {"github.com/twmb/franz-go/pkg/kgo", "github.com/stretchr/testify"}, // only tests import it
	"internal/test/queuetest":           {"github.com/twmb/franz-go/pkg/kgo"},                                // a share consumer
	"internal/cluster/clustertest":      {"github.com/stretchr/testify"},                                     // only tests import it
	"internal/cluster/core/coretest":    {"github.com/stretchr/testify"},                                     // only tests import it
	"internal/adminclient/recordjson":   {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
}

// pure lists the packages that must be deterministic and free of side effects.
var pure = []string{"internal/coordinator/assignor"}

// impure lists the imports forbidden in pure packages.
var impure = []string{"crypto/rand", "io", "log", "math/rand", "net", "os", "sync", "syscall", "time"}
