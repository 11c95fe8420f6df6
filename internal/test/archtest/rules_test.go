package archtest

// module is the path of this module; the paths in the tables are below it, ""
// being the root package.
const module = "github.com/leatlog/leat"

// layers is every package of the module, from the bottom up. A package may
// import those of the layers below its own, and none of its own layer. A path
// that ends in /... stands for all packages below it.
var layers = [][]string{
	{"internal/test/addrtest", "internal/test/alloctest", "internal/test/certtest", "internal/faultdisk", "internal/faultnet", "internal/test/history", "internal/test/kafkatest", "internal/test/procs", "internal/test/testenv", "internal/wire/wiretest"}, // tools of tests
	{"internal/base", "internal/admin/bytesize", "internal/goroutine", "internal/openfiles", "internal/admin/partitioner", "internal/admin/recordjson", "internal/relisten"},
	{"internal/recordbatch", "internal/coordinator/assignor", "internal/coordinator/eventloop", "internal/properties", "internal/statelog", "internal/auth/tlsfile", "internal/wire", "raftmeta"},
	{"internal/auth/access", "internal/auth/access/accesstest", "internal/test/batchtest", "internal/store"},
	{"internal/admin/accessadmin", "internal/auth/sasl"},
	{"internal/coordinator", "internal/peer", "internal/coordinator/txn", "kafka", "replication"},
	{"internal/testhooks", "internal/engine", "internal/coordinator/coordapi"},
	{"internal/backup"},
	{"internal/standalone", "internal/test/appendtest", "internal/cluster", "internal/produce"},
	{""},
	{"leattest", "leatprom", "console"},
	{"cmd/leat/internal/..."},
	{"cmd/...", "examples/..."},
	// What only checks the rest.
	{"internal/test/apitest", "internal/test/archtest", "internal/test/compattest", "internal/test/doctest", "docs/dashboard"},
}

// public is the layers' packages that a user of the module may import; the
// examples import no other of the module.
var public = []string{"", "leattest", "leatprom", "console"}

// owners is the dependencies that few packages may import: by those of from,
// and by the tests of inTests too.
var owners = []struct {
	dependency    string
	from, inTests []string
}{
	{
		dependency: "github.com/cockroachdb/pebble",
		from:       []string{"internal/store", "internal/faultdisk"},
		inTests:    []string{"", "internal/backup"}, // vfs, to crash and to starve a whole Log, or a copy at each write
	},
	{
		dependency: "github.com/lni/dragonboat",
		from:       []string{"replication"},
	},
	{
		dependency: "github.com/prometheus/client_golang",
		from:       []string{"leatprom", "cmd/leat"},
		inTests:    []string{"docs/dashboard"},
	},
}

// banned is what no package may depend on, not even through others, outside of
// tests: what uses leat does not want to build it.
var banned = []string{
	"github.com/nats-io",
	"github.com/stretchr/testify",
	"github.com/twmb/franz-go/pkg/kfake",
	"github.com/twmb/franz-go/pkg/kgo",
}

// exempt is what may depend on something banned after all: nobody imports a program, only
// tests a tool of theirs, and who imports the console wants it.
var exempt = map[string][]string{
	"console":                    {"github.com/twmb/franz-go/pkg/kgo"}, // it is a client
	"cmd/leat":                   {"github.com/twmb/franz-go/pkg/kgo"}, // it talks to any broker
	"internal/admin/accessadmin": {"github.com/twmb/franz-go/pkg/kgo"}, // it is for clients
	"internal/test/kafkatest":    {"github.com/twmb/franz-go/pkg/kgo"}, // it is a client
	"internal/admin/partitioner": {"github.com/twmb/franz-go/pkg/kgo"}, // it is for clients
	"internal/admin/recordjson":  {"github.com/twmb/franz-go/pkg/kgo"}, // the same
}

// pure is the packages that only compute: same input, same output.
var pure = []string{"internal/coordinator/assignor"}

// impure is what a pure package does not import.
var impure = []string{"crypto/rand", "io", "log", "math/rand", "net", "os", "sync", "syscall", "time"}
