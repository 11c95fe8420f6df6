package archtest

// module is this module's path. Paths in the tables are relative to it; "" is the root package.
const module = "github.com/leatlog/leat"

// layers lists every package of the module, from the bottom up. A package may import from lower
// layers, but not from its own. A path ending in /... matches all packages below it.
var layers = [][]string{
	{"internal/test/addrtest", "internal/test/alloctest", "internal/test/certtest", "internal/faultdisk", "internal/faultnet", "internal/test/history", "internal/test/kafkatest", "internal/test/procs", "internal/test/registrytest", "internal/test/testenv", "internal/wire/wiretest"}, // test helpers
	{"internal/base", "internal/bucket", "internal/cron", "internal/dirsocket", "internal/memory"},
	{"internal/admin/framing", "internal/erasure/step", "internal/wire/eraseapi", "internal/binfmt", "internal/placement", "internal/fakeclock", "internal/bucket/audit", "internal/bucket/buckettest", "internal/faultbucket", "internal/test/golden", "internal/test/miniotest"},
	{"internal/admin/bytesize", "internal/bufpool", "internal/buildinfo", "internal/clockguard", "internal/fanout", "internal/gather", "internal/goroutine", "internal/openfiles", "internal/admin/partitioner", "internal/admin/recordjson", "internal/relisten", "internal/stdlog/saved", "internal/textfile"},
	{"internal/recordbatch", "internal/offload", "internal/stdlog", "internal/coordinator/assignor", "internal/coordinator/eventloop", "internal/properties", "internal/ratelimit", "internal/statelog", "internal/access/tlsfile", "internal/wire", "leats3", "leatschema", "raftmeta"},
	{"internal/queue", "internal/turn", "internal/store/diskfs", "internal/store/inuse", "internal/store/keymap", "internal/store/keys", "internal/store/layout", "internal/store/overlay", "internal/store/rowcache", "internal/wire/tableapi", "internal/mirrorstate"},
	{"internal/wire/queueapi", "internal/store/producers", "internal/store/tuning", "internal/store/vlog"},
	{"internal/store/integrity", "internal/store/purge", "internal/store/volume"},
	{"internal/access", "internal/access/accesstest", "internal/test/batchtest", "internal/store"},
	{"internal/admin", "internal/access/sasl", "internal/dial/handover", "internal/dirlock", "internal/expiry", "internal/segments", "internal/share"},
	{"internal/kafkabackend/optional"},
	{"internal/admin/accessadmin", "internal/coordinator", "internal/peer", "internal/coordinator/txn", "kafka", "replication"},
	{"internal/engine", "internal/coordinator/coordapi"},
	{"internal/archive", "internal/calls", "internal/readonly", "internal/seam", "internal/topicconfig", "internal/backup", "internal/clusterinfo", "internal/groupconfig", "internal/watch", "internal/cluster/identity", "internal/cluster/routing", "internal/cluster/shun", "internal/cluster/vitals"},
	{"internal/cluster/recovery", "internal/cluster/rpc"},
	{"internal/cluster/core"},
	{"internal/cluster/core/coretest", "internal/cluster/fetch", "internal/cluster/join", "internal/cluster/listen", "internal/cluster/reach", "internal/cluster/repair"},
	{"internal/cluster/health"},
	{"internal/cluster/appends", "internal/cluster/coordinators", "internal/cluster/replicas"},
	{"internal/cluster/cleanup", "internal/cluster/controller", "internal/cluster/queues"},
	{"internal/cluster/onephase"},
	{"internal/cluster/admin", "internal/cluster/checkpoint", "internal/cluster/updates"},
	{"internal/cluster/broker"},
	{"internal/standalone", "internal/test/appendtest", "internal/cluster", "internal/produce"},
	{"internal/cluster/clustertest"},
	{"internal/txbuf"},
	{"internal/catalog", "internal/clientauth", "internal/update/merge"},
	{"internal/consume", "internal/coordinator/coordhost", "internal/maintenance", "internal/policy", "internal/test/enginetest", "internal/tier"},
	{"internal/erasure", "internal/remote", "internal/groupadmin", "internal/member", "internal/table"},
	{"internal/update"},
	{"internal/queueconfig", "internal/schedule"},
	{"internal/queueadmin"},
	{"internal/worker"},
	{"internal/deadletter"},
	{"internal/jobadmin"},
	{"internal/operate", "internal/dial/protocol"},
	{"internal/dial/session"},
	{"internal/kafkabackend", "internal/process", "internal/dial/client", "internal/dial/server"},
	{""},
	{"internal/simcluster", "internal/inprocess"},
	{"leattest", "leatprom", "console", "mirror", "internal/test/queuetest"},
	{"cmd/leat/internal/...", "mirror/mirrorprom", "internal/test/e2e/fixture"},
	{"cmd/...", "examples/...", "internal/test/compattest/updater", "internal/test/platform", "internal/test/scale"},
	// Packages that contain only tests.
	{"internal/test/apitest", "internal/test/archtest", "internal/test/compattest", "internal/test/doctest", "internal/test/globals", "internal/test/nocluster", "internal/test/tablerecipes", "internal/test/torture", "internal/test/e2e/...", "internal/test/unattended", "internal/test/availability", "docs/dashboard", "deploy"},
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
		from:       []string{"internal/store", "internal/store/diskfs", "internal/store/inuse", "internal/store/integrity", "internal/store/overlay", "internal/store/purge", "internal/store/tuning", "internal/store/vlog", "internal/store/volume", "internal/faultdisk", "internal/test/scale"},
		inTests:    []string{"", "cmd/leat", "internal/backup", "internal/test/e2e/...", "replication"}, // vfs, to inject crashes and a full disk into a Log, or into a backup at each write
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
		dependency: module + "/leats3", // a program that does not use S3 must not build minio-go
		from:       []string{"cmd/leat"},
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
	"console":                        {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"mirror":                         {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"mirror/mirrorprom":              {"github.com/twmb/franz-go/pkg/kgo"},                                // imports mirror
	"examples/edge":                  {"github.com/twmb/franz-go/pkg/kgo"},                                // passes options to mirror.Remote
	"cmd/leat":                       {"github.com/twmb/franz-go/pkg/kgo"},                                // a client of any broker
	"internal/admin":                 {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/admin/accessadmin":     {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/test/kafkatest":        {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"internal/test/platform":         {"github.com/twmb/franz-go/pkg/kgo"},                                // a Kafka client
	"internal/test/e2e/fixture":      {"github.com/twmb/franz-go/pkg/kgo", "github.com/stretchr/testify"}, // only tests import it
	"internal/test/queuetest":        {"github.com/twmb/franz-go/pkg/kgo"},                                // a share consumer
	"internal/cluster/clustertest":   {"github.com/stretchr/testify"},                                     // only tests import it
	"internal/cluster/core/coretest": {"github.com/stretchr/testify"},                                     // only tests import it
	"internal/admin/partitioner":     {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
	"internal/admin/recordjson":      {"github.com/twmb/franz-go/pkg/kgo"},                                // client-side code
}

// pure lists the packages that must be deterministic and free of side effects.
var pure = []string{"internal/coordinator/assignor"}

// impure lists the imports forbidden in pure packages.
var impure = []string{"crypto/rand", "io", "log", "math/rand", "net", "os", "sync", "syscall", "time"}
