package main

import (
	"errors"
	"io/fs"
	"net"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
)

// isInvalidSetting reports whether a server has failed because of its settings, so that a restart
// would fail again. The systemd unit does not restart it then. Whatever can recover without an
// operator is therefore excluded: files, names, addresses, and certificates, which are renewed and
// depend on the clock.
func isInvalidSetting(err error) bool {
	if errors.As(err, new(*fs.PathError)) || errors.As(err, new(*net.OpError)) || errors.Is(err, leat.ErrStorageFailed) {
		return false
	}
	if bad, ok := errors.AsType[*leat.ConfigError](err); ok {
		return bad.Property != "Cluster.TLS"
	}
	return errors.As(err, new(*base.SettingError)) || errors.Is(err, leat.ErrForeignDirectory) || errors.Is(err, leat.ErrNodeRemoved) ||
		errors.Is(err, leat.ErrAuthenticationRequired) || errors.Is(err, access.ErrNoAdmin)
}
