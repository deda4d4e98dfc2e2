#!/bin/sh
# Rescues control planes as root through ssh, one after another, dead ones first, and stops at the first that fails. Then verifies
# all of them. Copies the audits of their last 100 runs to audits/HOST/RUN.tar.gz. Logs in with keys only: a node could ask for
# the password of another one.
#
# usage: sh scripts/nodes.sh OPERATOR TICKET HOST...
#
#   RESCUE_FLAGS      more flags of `run`, such as '--all'; not '--ca renew', which would give each node another CA certificate
#   RESCUE_KIT_PATH   where the program lies on the nodes; /usr/local/sbin/rescue-kit if not set
# shellcheck disable=SC2016 # The nodes expand what is in single quotes.
set -eu
if [ $# -lt 3 ]; then
	sed -n 's/^# usage: //p' "$0" >&2
	exit 2
fi
kit=$(CDPATH='' cd "$(dirname "$0")/.." && pwd)
operator=$1 ticket=$2 program=${RESCUE_KIT_PATH:-/usr/local/sbin/rescue-kit}
shift 2
for host; do
	case $host in '' | -* | *[!A-Za-z0-9._:%-]*)
		echo 'nodes: a HOST has other characters than a name or an address' >&2
		exit 2
		;;
	esac
done

work=$(mktemp -d)
finished=''
trap 'rm -rf "$work"; [ "$finished" ] || echo "nodes: FAILED; not all nodes are rescued and verified" >&2' EXIT

# A node could ask for the password of another one, and read the keyboard: by stdin, or by a question of its sshd.
exec </dev/null

# plain HOST: keeps printable ASCII only. Other bytes could change the terminal, also if they come in two parts. Each line begins with
# the host, which could otherwise speak for the others; so no line is wider than the terminal, and awk writes each one whole. A serial
# console says that it has 0 columns.
columns=$({ stty size </dev/tty; } 2>/dev/null | sed 's/.* //; s/^0$/80/')
plain() {
	width=$((${columns:-10000} - ${#1} - 2))
	fold -b -w $((width > 0 ? width : 1)) | LC_ALL=C sed "s/[^[:print:]]/?/g; s/^/$1: /" | awk '{ print; fflush() }'
}

# on HOST WORD...: runs the words as one command on the host.
on() {
	host=$1 line='' ended=$(mktemp "$work/XXXXXX")
	shift
	for word; do line="$line '$(printf %s "$word" | sed "s/'/'\\\\''/g")'"; done
	{
		{ ssh -ax -o ServerAliveInterval=10 -o PreferredAuthentications=publickey "root@$host" "$line" 2>&1 >&3 3>&- && echo 0 >"$ended" || echo $? >"$ended"; } | plain "$host" >&2
	} 3>&1
	return "$(cat "$ended")"
}

# shown HOST WORD...: the same, for a command whose output is for the operator.
shown() {
	shown=$(mktemp "$work/XXXXXX")
	{ on "$@" && echo 0 >"$shown" || echo $? >"$shown"; } | plain "$1"
	return "$(cat "$shown")"
}

# In a unit of its own, the run does not end with the login session. A scope needs no system bus, which any user can fill.
# The next call waits for the lock, because a daemon that a layout restarts can stay in the scope.
rescue='program=$1 operator=$2 ticket=$3
shift 3
service() { "$@"; }
if [ -d /run/systemd/system ]; then
	while systemctl is-active rescue-kit.service | grep -q ^activ; do sleep 1; done
	umask 077
	flock /run/rescue-kit-nodes.lock true
	service() { systemd-run --quiet --collect --scope flock --close /run/rescue-kit-nodes.lock "$@"; }
fi
export "RESCUE_KIT_OPERATOR=$operator" "RESCUE_KIT_TICKET=$ticket"
if "$program" runs list | grep -q " unfinished "; then
	service "$program" resume --yes || exit
fi
service "$program" run --yes --no-input "$@"'

# A node could fill the disk of the operator.
most_audits=100 most_blocks=16384

# saved FILE HOST WORD...: as `on`, into a file. ssh itself would not notice that the disk is full.
saved() {
	file=$1 saved=$(mktemp "$work/XXXXXX")
	shift
	{ on "$@" && echo 0 >"$saved" || echo $? >"$saved"; } | (ulimit -f "$most_blocks" && cat >"$file") || return 1
	return "$(cat "$saved")"
}

fetch_audits() {
	mkdir -p "audits/$1"
	# An audit has the flags of the node's components.
	chmod 700 "audits/$1"
	saved "$work/list" "$1" sh -c 'for run in "${RESCUE_KIT_ROOT:-}"/var/lib/rescue-kit/runs/*/audit.tar.gz; do [ ! -e "$run" ] || echo "$run"; done' || {
		echo "nodes: cannot list the audits of $1" >&2
		exit 1
	}
	tail -n "$most_audits" "$work/list" | while read -r audit; do
		run=${audit%/*} && run=${run##*/}
		# The node chooses the name, and other programs could take it for an option.
		case $run in '' | -* | *[!A-Za-z0-9-]*) continue ;; esac
		[ ${#run} -le 40 ] || continue
		saved "$work/audit" "$1" cat "$audit" </dev/null || {
			echo "nodes: cannot copy the audit of $run from $1, or it is larger than 8 MiB" >&2
			exit 1
		}
		copy=audits/$1/$run
		# After a rollback, a run has a second audit. The node must not replace the first.
		[ ! -e "$copy.tar.gz" ] || cmp -s "$work/audit" "$copy.tar.gz" || copy=$copy.$(sha256sum <"$work/audit" | cut -c 1-16)
		[ ! -e "$copy.tar.gz" ] || continue
		# On a full disk, a part must not get the name of the audit.
		mv "$work/audit" "$copy.new"
		mv "$copy.new" "$copy.tar.gz"
	done
}

install=$(cat "$kit/scripts/ours.sh")'
above=$(dirname "$0")
closed "$above" ||
	{ echo "$above is missing, or another user could exchange $0; name another place: RESCUE_KIT_PATH" >&2; exit 5; }
put "$0" "$1"'
digest=$(sha256sum <"$kit/rescue-kit")

dead='' alive=''
for host; do
	echo "== $host: inspect" >&2
	shown "$host" sh -c "$install" "$program" "${digest%% *}" <"$kit/rescue-kit"
	saved "$work/seen" "$host" "$program" inspect --output json || [ $? -eq 3 ]
	if grep -q '"identity":"absent"' "$work/seen"; then dead="$dead $host"; else alive="$alive $host"; fi
done
for host in $dead $alive; do
	echo "== $host: run" >&2
	status=0
	# shellcheck disable=SC2086 # These are several flags.
	shown "$host" sh -c "$rescue" sh "$program" "$operator" "$ticket" ${RESCUE_FLAGS:-} || status=$?
	[ "$status" -eq 0 ] || echo "nodes: stopped at $host, where \`run\` ended with $status; the nodes after it are unchanged" >&2
	fetch_audits "$host"
	[ "$status" -eq 0 ] || exit "$status"
done
for host; do
	echo "== $host: verify" >&2
	shown "$host" "$program" verify
done
finished=yes
