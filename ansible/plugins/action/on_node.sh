#!/bin/sh
# Runs the script `command` of the current directory, then prints the directory as a compressed archive in base64 and deletes it.
#
# usage: sh on_node.sh service|session RUNS KNOWN...
#
#   service   a command that does not end with the login session, whose end may be a lost connection
#   RUNS      a directory of runs, or nothing; the archive gets their audits, except those whose SHA-256 begins with one of KNOWN
set -u
umask 077
here=$PWD how=$1 runs=$2
shift 2
trap 'cd / && rm -rf "$here"' EXIT
# Some shells skip that if a signal ends them.
trap 'exit 129' HUP INT TERM
mkdir -p work audits

if [ "$how" = service ] && [ -d /run/systemd/system ]; then
	# The service of an earlier task may still run, if that lost its connection.
	while systemctl is-active --quiet rescue-kit.service; do sleep 1; done
	systemd-run --quiet --collect --wait --unit=rescue-kit.service /bin/sh "$here/command" "$here"
	# Any user can forge the signal that ends systemd-run.
	while [ ! -s status ] && systemctl is-active --quiet rescue-kit.service; do sleep 1; done
else
	/bin/sh ./command "$here"
fi </dev/null >start 2>&1
if [ -s status ]; then
	status=$(cat status)
else
	# The command has not deleted the files that came in, which may be keys.
	status=1
	rm -rf stdin work
fi

for audit in ${runs:+"$runs"/*/audit.tar.gz}; do
	[ -e "$audit" ] || continue
	run=${audit%/*}
	run=${run##*/}
	case " $* " in
	*" $(sha256sum <"$audit" | cut -c 1-16) "*) ;;
	*) cp "$audit" "audits/$run.tar.gz" ;;
	esac
done
tar -czf - . | base64
exit "$status"
