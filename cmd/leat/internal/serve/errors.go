package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/properties"
)

// A message of the library that advises a setting names both its field and its flag. Only the Property of a
// leat.ConfigError is a bare field, so withFlag replaces it.

// otherFlags has the flags for the Properties that are not the path of a field in properties.Settings.
var otherFlags = map[string]string{
	"Cluster.TLS":                     "--tls-cert, --tls-key, --raft-tls-ca",
	"TopicDefaults.ReplicationFactor": "--topic-default replication.factor",
	"TopicDefaults.Table":             "--topic-default leat.table",
	"TopicDefaults.RowTTL":            "--topic-default leat.row.ttl.ms",
}

// withFlag returns err, which may be nil, with the flag whose value the library has rejected, if any.
func withFlag(err error) error {
	rejected, ok := errors.AsType[*leat.ConfigError](err)
	if !ok {
		return err
	}
	field, _, _ := strings.Cut(rejected.Property, "[") // without the key of a map, as in Cluster.Seeds[1]
	flag := cmp.Or(otherFlags[field], properties.FlagOf(field))
	if flag == "" {
		return err
	}
	key := rejected.Property[len(field):]
	reworded := fmt.Sprintf("%s%s = %s: %s", flag, key, base.QuoteShort(rejected.Value), rejected.Rule)
	text := strings.Replace(err.Error(), rejected.Error(), reworded, 1) // keeps what the callers have added around it
	return fmt.Errorf("%s%.0w", text, err)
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
