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
# It is deleted if an audit cannot be copied: a full /run would not take a new file then.
touch all-audits
is_running() { systemctl is-active rescue-kit.service | grep -q '^activ'; }

if [ "$how" = service ] && [ -d /run/systemd/system ]; then
	# The service of an earlier task may still run, if that lost its connection.
	while is_running; do sleep 1; done
	# Without --wait, which needs the system bus: any user can fill that. systemd-run waits for the start of a oneshot, which is its end.
	systemd-run --quiet --collect --service-type=oneshot --unit=rescue-kit.service /bin/sh "$here/command" "$here"
	# It loses its connection if systemd restarts.
	while [ ! -s status ] && is_running; do sleep 1; done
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
	*) cp "$audit" "audits/$run.tar.gz" || rm -f "audits/$run.tar.gz" all-audits ;;
	esac
done
tar -czf - . | base64
exit "$status"
