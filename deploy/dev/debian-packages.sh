#!/bin/sh
# Gets packages of a named Debian release, on any machine with apt. The machine's own packages do not change.
#
#   download SUITE PACKAGE...  puts the packages and their dependencies into the current directory
#   unpack ROOT                unpacks the packages of the current directory, and runs none of their scripts
#   mirror                     prints DEBIAN_MIRROR, or else the machine's mirror of Debian, or else Debian's own
#
# OMIT is a regular expression for the beginnings of names that download leaves out.
set -eu
umask 022
keys=/usr/share/keyrings/debian-archive-keyring.gpg

fail() {
	echo "$*" >&2
	exit 1
}

mirror() {
	echo "${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | grep -m 1 ^http ||
		echo http://deb.debian.org/debian)}"
}

download() {
	suite=$1
	shift
	command -v apt-get >/dev/null || fail "apt-get is missing: use Debian or Ubuntu"
	[ -e "$keys" ] || fail "$keys is missing: install the package debian-archive-keyring"
	work=$(mktemp -d) from=$(mirror)
	trap 'rm -rf "$work"' EXIT
	trap 'exit 1' HUP INT TERM
	mkdir -p "$work/lists/partial" "$work/debs" "$work/none"
	chmod 755 "$work"
	[ "$(id -u)" != 0 ] || chown _apt "$work/debs" # apt downloads as this user
	: >"$work/status"
	install -m 600 /dev/null "$work/sources.list" # the mirror's URL can have a password
	echo "deb [signed-by=$keys arch=$(dpkg --print-architecture) target=Packages] $from $suite main" >"$work/sources.list"
	# With its own state, apt takes no lock of the machine, and counts no package as installed. Proxies still apply.
	cat >"$work/conf" <<-END
		#clear APT::Update;
		#clear APT::Default-Release;
		APT { Update::Error-Mode "any"; Get::AllowUnauthenticated "false"; };
		Acquire { Retries "3"; AllowInsecureRepositories "false"; };
		Dir::Etc { SourceList "$work/sources.list"; SourceParts "$work/none"; };
		Dir::Etc { Preferences "$work/preferences"; PreferencesParts "$work/none"; };
		Dir::State { Lists "$work/lists"; Status "$work/status"; };
		Dir::Cache "$work" { pkgcache "packages"; srcpkgcache ""; };
	END
	get() { LC_ALL=C apt-get -qq -c "$work/conf" "$@"; }
	get update || fail "cannot get the signed package list of Debian $suite from $(echo "$from" | sed 's|//.*@|//|'):" \
		"check the connection, set DEBIAN_MIRROR to another mirror, or update the package debian-archive-keyring"
	get install --simulate --no-install-recommends "$@" >"$work/plan"
	(cd "$work/debs" && get download $(sed -n 's/^Inst \([^ ]*\).*/\1/p' ../plan | grep -vE "^(${OMIT:-\$})"))
	cp "$work"/debs/*.deb .
}

# Debian 12 still packs some files outside /usr.
unpack() {
	for dir in bin sbin lib lib64; do
		mkdir -p "$1/usr/$dir"
		[ -e "$1/$dir" ] || ln -s usr/$dir "$1/$dir"
	done
	for deb in *.deb; do
		dpkg-deb --fsys-tarfile "$deb" | tar -xC "$1" --keep-directory-symlink \
			--exclude=./usr/share/doc --exclude=./usr/share/man --exclude=./usr/share/locale
	done
}

case ${1:-} in
download | unpack | mirror) "$@" ;;
*) fail "usage: $0 download SUITE PACKAGE... | unpack ROOT | mirror" ;;
esac
