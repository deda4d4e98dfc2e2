# shellcheck shell=sh
# Runs on a node, for Ansible and for nodes.sh. In a directory such as /var/tmp, another user could exchange a program before root runs it.

# ours PATH: whether only root and this user can change what a path leads to. Group 50 is Debian's `staff`, which owned /usr/local; `+` is an ACL.
ours() {
	case $1 in / | // | .) return ;; esac
	[ -e "$1" ] && ours "$(dirname "$1")" && [ "$(find "$1" -maxdepth 0 \( -user 0 -o -user "$(id -u)" \) \
		\( -type l -o ! -perm -0002 \( -group 0 -o -group 50 -o ! -perm -0020 \) \))" ] || return
	# The `ls` of busybox, toybox and uutils shows no ACL.
	case $(ls -ld "$1") in [!l]????w????+*) return 1 ;; [!l]????w*) case $(ls --version 2>&1) in *'GNU coreutils'*) ;; *) return 1 ;; esac ;; esac
	[ -L "$1" ] || return 0
	# `dirname` removes a final slash, behind which `find` would not see another link.
	case $(readlink "$1") in
	/*) ours "$(dirname "$(readlink "$1")/x")" ;;
	*) ours "$(dirname "$(dirname "$1")/$(readlink "$1")/x")" ;;
	esac
}

# closed DIRECTORY: the same for a directory, whose path may be relative.
closed() {
	ours "$1" && real=$(cd "$1" && pwd -P) && ours "$real"
}

# put PATH SHA256: writes stdin to a program in such a directory, unless a lost connection has cut it short. `mktemp` makes a file that no
# default ACL opens to others, and `mv` would move it into a directory that a link leads to.
put() {
	new=$(mktemp "$1.XXXXXX") || return
	cat >"$new" && { [ "$(sha256sum <"$new")" = "$2  -" ] || { echo 'the program arrived damaged' >&2 && false; }; } &&
		chmod 755 "$new" && { [ ! -L "$1" ] && [ ! -d "$1" ] || rm "$1"; } && mv "$new" "$1" && return
	rm -f "$new"
	return 1
}
