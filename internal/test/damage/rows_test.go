package damage

import (
	"path"
	"regexp"

	"github.com/leatlog/leat/internal/store/keys"
)

// A price is the most that damage may cost if no other node has the data.
type price int

const (
	// free damage loses nothing, because the directory has what is needed to restore the data.
	free price = iota
	// freeAlone is free on a standalone Log, and a loss on the only replica.
	freeAlone
	// loss needs the owner's consent.
	loss
	// holes is a loss that affects only batches.
	holes
	// deleteFile makes Open fail until the owner has deleted the file.
	deleteFile
	// directory makes Open fail permanently.
	directory
)

// A row is a class of files.
type row struct {
	name  string
	price price
	// pattern matches the paths of a file type, relative to the directory. It is empty for the rows that follow from a key kind.
	pattern string
	// cluster is set if only cluster nodes have such files.
	cluster bool
	// encrypted is set if only encrypted directories have such files.
	encrypted bool
	// killed is set if such files have contents only after a kill.
	killed bool
	// alike is set if one file can stand for all.
	alike bool
	// absent says why such files cannot be damaged.
	absent string
}

// kindRows has the rows of sstables. Each stands for one row in L0 and one in L6.
var kindRows = map[byte]row{
	keys.KindPadding:      {name: "padding", killed: true, alike: true},
	keys.KindMeta:         {name: "settings"},
	keys.KindState:        {name: "state", price: loss},
	keys.KindProducers:    {name: "producers", price: freeAlone},
	keys.KindRaftMeta:     {name: "raftstate", price: loss, cluster: true},
	keys.KindRaftEntry:    {name: "raftlog", price: loss, cluster: true},
	keys.KindShard:        {name: "shard", price: loss, cluster: true},
	keys.KindData:         {name: "data", price: loss},
	keys.KindMember:       {name: "members", price: loss, cluster: true},
	keys.KindIndex:        {name: "index", price: freeAlone},
	keys.KindShardSetting: {name: "shardsettings", price: loss, cluster: true},
	keys.KindDeferred:     {name: "deferred", cluster: true},
	keys.KindValue:        {name: "valueindex"},
	keys.KindMetaCopy:     {name: "settingscopy"},
	keys.KindAborted:      {name: "aborted", price: freeAlone},
	keys.KindRows:         {name: "rows", price: freeAlone},
	keys.KindShare:        {name: "queue", price: loss},
}

// fileRows has the rows of all other files.
var fileRows = []row{
	{name: "blob", pattern: `\d+\.blob`, price: holes},
	// These blob files have the large values of another kind than batches, and the price of that kind.
	{name: "keyblob"},
	{name: "values", pattern: `values/\d+\.values`, price: holes},
	{name: "wal", pattern: `\d+\.log`, price: directory, killed: true},
	{name: "manifest", pattern: `MANIFEST-\d+`, price: directory},
	{name: "keyfile", pattern: `(ENCRYPTION-KEYS|marker\.format-version\.999999\.999)`, encrypted: true},
	{name: "marker", pattern: `marker\..*`, price: directory},
	{name: "options", pattern: `OPTIONS-\d+`, price: deleteFile},
	{name: "synced", pattern: `SYNCED`},
	{name: "lock", pattern: `LOCK`},
	{name: "raftfile", pattern: `raft/.*`, cluster: true},
}

// allRows returns every row, with the levels of the key kinds.
func allRows() (rows []row) {
	for kind := range byte(keys.Kinds) {
		for _, level := range []string{"-L0", "-L6"} {
			r := kindRows[kind]
			r.name += level
			if kind == keys.KindPadding && level == "-L6" {
				r.absent = "padding has only tombstones, which the last level drops"
			}
			rows = append(rows, r)
		}
	}
	return append(rows, fileRows...)
}

// fileRow returns the row of a file other than an sstable, or the zero row.
func fileRow(file string) row {
	for _, r := range fileRows {
		if regexp.MustCompile("^" + path.Join(dir, r.pattern) + "$").MatchString(file) {
			return r
		}
	}
	return row{}
}
