#!/bin/sh
# dpkg passes "remove" and rpm passes 0 unless the package is being upgraded. The data and the user stay.
set -e
case $1 in
remove | 0)
	if [ -d /run/systemd/system ]; then
		systemctl disable --now leat.service
	fi
	;;
esac
