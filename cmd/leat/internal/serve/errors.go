package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/properties"
)

// fieldFlags maps the Go names in the library's errors and log messages to the flags of serve that set them.
var fieldFlags = func() map[string]string {
	all := map[string]string{ // names that are not settings, or have no flag of their own
		"Log.CreateTopic":                 `"leat topic create"`,
		"TopicDefaults.ReplicationFactor": "--topic-default replication.factor",
		"TopicDefaults.Table":             "--topic-default leat.table",
		"TopicDefaults.RowTTL":            "--topic-default leat.row.ttl.ms",
		"Config.Remote":                   "--bucket",
		"RemoteConfig.Name":               "--bucket-name",
		"WithKafkaNoAuthentication":       "--no-authentication",
		"Cluster":                         "--node-id",
		"Cluster.TLS":                     "TLS (--tls-cert, --tls-key, --raft-tls-ca)",
		"RootCAs":                         "--raft-tls-ca",
		"ClientCAs":                       "--tls-client-ca",
		"Limits.Connections":              "--max-connections",
		"WithKafkaAccess":                 "authentication flags",
		"Tokens":                          "--token-keys",
		"PlainUsers":                      "sasl.jaas.config",
	}
	// Texts also name a field without its struct. SessionTimeout and HeartbeatInterval are then the cluster's,
	// which come later in the table. These words usually mean something else:
	ambiguous := []string{"Audience", "Bucket", "Connections", "Interval", "Issuer", "Keys", "Name", "Partitions", "Rack", "Retention", "Session"}
	for _, s := range properties.Settings {
		all[s.Field] = "--" + s.Flag
		if name := s.Field[strings.LastIndex(s.Field, ".")+1:]; !slices.Contains(ambiguous, name) {
			all[name] = "--" + s.Flag
		}
	}
	return all
}()

// errorWord matches the quoted property of a leat.ConfigError, any other quoted text, or a word,
// which may be a path or a qualified name.
var errorWord = regexp.MustCompile(`"([A-Z][\w.]*)(\[\d+\])?" = |"(?:[^"\\]|\\.)*"|[\w./-]*\w`)

// FlagError is an error of the library whose text names flags instead of Go fields.
type FlagError struct {
	Err error
	Dir string // --dir, which errors do not quote
}

func (e *FlagError) Unwrap() error { return e.Err }

func (e *FlagError) Error() string { return NameFlags(e.Err.Error(), e.Dir) }

// withoutFlag removes the Go names that no flag sets, and those whose flag the text already names.
var withoutFlag = strings.NewReplacer("field Tokens", "Tokens", "Tokens or Login", "Tokens", "Join (--join)", "Join", ", Limits.MemoryBytesPerAddr", "",
	"RemoteConfig.TakeOver (--bucket-take-over)", "TakeOver", "ReadOnly (--bucket-read-only)", "ReadOnly",
	"Config.Encryption or WithRestoreEncryption (--dir-key-file)", "Config.Encryption",
	"Config.Remote (--bucket)", "Config.Remote", "Config.EndBackup (--end-backup)", "EndBackup")

// NameFlags replaces the Go names in a text of the library by flags. Quoted values and paths, which
// include dir, are left as they are.
func NameFlags(text, dir string) string {
	return errorWord.ReplaceAllStringFunc(withoutFlag.Replace(text), func(word string) string {
		if m := errorWord.FindStringSubmatch(word); m[1] != "" {
			return flagOf(m[1]) + m[2] + " = "
		}
		if word[0] < 'A' || word[0] > 'Z' || strings.Contains(dir, word) {
			return word
		}
		return flagOf(word)
	})
}

// flagOf returns the flag for a name such as Config.Cluster.Seeds, or name if there is none.
func flagOf(name string) string {
	for rest, more := name, true; more; _, rest, more = strings.Cut(rest, ".") {
		if flag, ok := fieldFlags[rest]; ok {
			return flag
		}
	}
	return name
}

// WithFlagNames returns err, which may be nil, as a FlagError.
func (c *Config) WithFlagNames(err error) error {
	if err == nil {
		return nil
	}
	return &FlagError{err, c.dir}
}

// attrWithFlagNames is the slog.HandlerOptions.ReplaceAttr of serve. It rewrites only the library's
// own texts: the message, errors, the name of a limit and what a node waits for. Other attributes hold
// names and values that users chose.
func (c *Config) attrWithFlagNames(_ []string, a slog.Attr) slog.Attr {
	if err, ok := a.Value.Any().(error); ok {
		return slog.String(a.Key, NameFlags(fmt.Sprint(err), c.dir))
	}
	if a.Value.Kind() == slog.KindString && (a.Key == slog.MessageKey || a.Key == "err" || a.Key == "limit" || a.Key == "for") {
		return slog.String(a.Key, NameFlags(a.Value.String(), c.dir))
	}
	return a
}

// IsInvalidSetting reports whether a server has failed because of its settings, so that a restart
// would fail again. The systemd unit does not restart it then. Whatever can recover without an
// operator is therefore excluded: files, names, addresses, and certificates, which are renewed and
// depend on the clock.
func IsInvalidSetting(err error) bool {
	if errors.As(err, new(*fs.PathError)) || errors.As(err, new(*net.OpError)) || errors.Is(err, leat.ErrStorageFailed) {
		return false
	}
	if bad, ok := errors.AsType[*leat.ConfigError](err); ok {
		return bad.Property != "Cluster.TLS"
	}
	if errors.Is(err, leat.ErrRemote) || errors.Is(err, leat.ErrFenced) {
		return archive.IsRejection(err)
	}
	return errors.As(err, new(*base.SettingError)) || errors.Is(err, leat.ErrForeignDirectory) || errors.Is(err, leat.ErrNodeRemoved) ||
		errors.Is(err, leat.ErrAuthenticationRequired) || errors.Is(err, access.ErrNoAdmin)
}
