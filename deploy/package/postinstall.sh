#!/bin/sh
# The service is neither started nor restarted: a cluster is upgraded one node at a time.
set -e
if command -v systemd-sysusers >/dev/null; then
	systemd-sysusers leat.conf
fi
if [ -d /run/systemd/system ]; then
	systemctl daemon-reload
fi
