//go:build !windows

package saved

import _ "log/syslog" // as capnslog does
