package archtest

// module is this module's path. Paths in the tables are relative to it; "" is the root package.
const module = "github.com/leatlog/leat"

// layers lists every package of the module, from the bottom up. A package may import from lower
// layers, but not from its own. A path ending in /... matches all packages below it.
var layers = [][]string{
	{"internal/test/addrtest", "internal/test/alloctest", "internal/test/certtest", "internal/sim/faultdisk", "internal/sim/faultnet", "internal/test/history", "internal/test/kafkatest", "internal/test/procs", "internal/test/registrytest", "internal/test/testenv", "internal/wire/wiretest"}, // test helpers
	{"internal/base", "internal/backup/bucket", "internal/queue/cron", "internal/table/keyshape", "internal/directory/dirsocket", "internal/base/memory"},
	{"internal/base/progress", "internal/wire/eraseapi", "internal/base/binfmt", "internal/cluster/placement", "internal/sim/fakeclock", "internal/backup/bucket/audit", "internal/backup/bucket/buckettest", "internal/sim/faultbucket", "internal/test/golden", "internal/test/miniotest"},
	{"internal/adminclient/bytesize", "internal/base/bufpool", "internal/base/buildinfo", "internal/base/clockguard", "internal/base/fanout", "internal/base/gather", "internal/base/goroutine", "internal/base/openfiles", "internal/adminclient/recordjson", "internal/base/stdlog/saved", "internal/base/textfile"},
	{"internal/recordbatch"},
	{"internal/base/detach", "internal/base/stdlog", "internal/coordinator/assignor", "internal/coordinator/eventloop", "internal/wire/errortext", "internal/wire/properties", "internal/base/ratelimit", "internal/base/statelog", "internal/access/tlsfile", "internal/wire", "leats3", "leatschema", "raftmeta"},
	{"internal/store/kv", "internal/queue", "internal/tx/turn", "internal/store/diskfs", "internal/store/keymap", "internal/store/keys", "internal/store/layout", "internal/store/overlay", "internal/store/rowcache", "internal/wire/tableapi", "internal/wire/mirrorstate"},
	{"internal/store/cryptfs"},
	{"internal/wire/queueapi", "internal/store/inuse", "internal/store/producers", "internal/store/tuning", "internal/store/vlog"},
	{"internal/store/integrity", "internal/store/purge", "internal/store/volume"},
	{"internal/store/salvage"},
	{"internal/access", "internal/access/accesstest", "internal/test/batchtest", "internal/store"},
	{"internal/adminclient", "internal/access/sasl", "internal/dial/handover", "internal/directory/dirlock", "internal/table/expiry", "internal/backup/segments", "internal/queue/share"},
	{"internal/adminclient/accessadmin", "internal/coordinator", "internal/cluster/peer", "internal/coordinator/txn", "internal/kafka", "replication"},
	{"internal/engine", "internal/coordinator/coordapi"},
	{"internal/directory/readonly"},
	{"internal/backup/archive", "internal/engine/calls", "internal/engine/restart", "internal/sim/seam", "internal/topic/topicconfig", "internal/backup", "internal/cluster/clusterinfo", "internal/group/groupconfig", "internal/table/watch", "internal/cluster/identity", "internal/cluster/routing", "internal/cluster/eligibility", "internal/cluster/health/latepeers", "internal/cluster/health/slownodes"},
	{"internal/cluster/recovery", "internal/cluster/rpc", "internal/directory/convert"},
	{"internal/cluster/core"},
	{"internal/cluster/core/coretest", "internal/cluster/fetch", "internal/cluster/hanging", "internal/cluster/join", "internal/cluster/listen", "internal/cluster/health/cutlinks", "internal/cluster/repair"},
	{"internal/cluster/leadership"},
	{"internal/cluster/health"},
	{"internal/cluster/appends", "internal/cluster/coordinators", "internal/cluster/replicas"},
	{"internal/cluster/cleanup", "internal/cluster/controller", "internal/cluster/queues"},
	{"internal/cluster/onephase"},
	{"internal/cluster/admin", "internal/cluster/checkpoint", "internal/cluster/updates"},
	{"internal/cluster/broker"},
	{"internal/standalone", "internal/test/appendtest", "internal/cluster", "internal/topic/produce"},
	{"internal/cluster/clustertest"},
	{"internal/tx/txbuf"},
	{"internal/topic/catalog", "internal/access/clientauth", "internal/tx/update/merge"},
	{"internal/topic/consume", "internal/coordinator/coordhost", "internal/topic/maintenance", "internal/topic/policy", "internal/test/enginetest", "internal/backup/tier"},
	{"internal/topic/erasure", "internal/backup/remote", "internal/group/groupadmin", "internal/group/member", "internal/table"},
	{"internal/tx/update"},
	{"internal/table/index"},
	{"internal/queue/schedule"},
	{"internal/queue/queueadmin"},
	{"internal/queue/worker", "internal/directory/loss"},
	{"internal/queue/deadletter"},
	{"internal/queue/jobadmin"},
	{"internal/operations", "internal/dial/protocol"},
	{"internal/dial/session"},
	{"internal/kafkabackend", "internal/tx/process", "internal/dial/client", "internal/dial/server"},
	{""},
	{"internal/sim/simcluster", "internal/adminclient/backupsource", "internal/adminclient/inprocess"},
	{"leattest", "leatprom", "console", "mirror", "internal/test/queuetest"},
	{"cmd/leat/internal/...", "mirror/mirrorprom", "internal/test/e2e/fixture"},
	{"cmd/...", "examples/...", "internal/test/compattest/updater", "internal/test/platform", "internal/test/scale"},
	// Packages that contain only tests.
	{"internal/test/apitest", "internal/test/archtest", "internal/test/compattest", "internal/test/damage", "internal/test/doctest", "internal/test/globals", "internal/test/nocluster", "internal/test/tablerecipes", "internal/test/torture", "internal/test/e2e/...", "internal/test/unattended", "internal/test/availability", "docs/dashboard", "deploy"},
}

// public lists the packages intended for users. Examples may import no other package of the module.
var public = []string{"", "leattest", "leatprom", "leats3", "leatschema", "console", "mirror", "mirror/mirrorprom"}

// owners lists restricted dependencies. Only the packages in from, and the tests of those in
// inTests, may import them.
var owners = []struct {
	dependency    string
	from, inTests []string
}{
	{
		dependency: "github.com/cockroachdb/pebble",
		from:       []string{"internal/store", "internal/store/cryptfs", "internal/store/diskfs", "internal/store/inuse", "internal/store/integrity", "internal/store/kv", "internal/store/overlay", "internal/store/purge", "internal/store/salvage", "internal/store/tuning", "internal/store/vlog", "internal/store/volume", "internal/sim/faultdisk", "internal/test/scale"},
		inTests:    []string{"", "cmd/leat", "internal/backup", "internal/test/damage", "internal/test/e2e/...", "replication"}, // vfs, to inject crashes and a full disk into a Log, or into a backup at each write
	},
	{
		dependency: "github.com/lni/dragonboat",
		from:       []string{"replication"},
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
		from:       []string{"cmd/leat", "examples/recovertopic"},
		inTests:    []string{"leats3", "internal/test/..."},
	},
	{
		dependency: module + "/leatschema", // a program that embeds the console must not build its libraries unasked
		from:       []string{"cmd/leat"},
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
		from:       []string{"leatprom", "mirror/mirrorprom", "cmd/leat"},
		inTests:    []string{"docs/dashboard", "internal/test/nocluster"},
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
