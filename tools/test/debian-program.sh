#!/bin/sh
# debian-program.sh SUITE PACKAGE unpacks a package of another Debian release, with its libraries, into the current
# directory. After that, "./run usr/bin/PROGRAM" runs a program of it. The machine's packages do not change.
set -eu

[ ! -x run ] || exit 0
mkdir -p lists/partial cache/archives/partial
: >status
keys=/usr/share/keyrings/debian-archive-keyring.gpg
echo "deb [signed-by=$keys target=Packages] ${DEBIAN_MIRROR:-http://deb.debian.org/debian} $1 main" >sources
get() {
	apt-get -qq -o Dir::Etc::SourceList="$PWD/sources" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" \
		-o Dir::State::Status="$PWD/status" -o Dir::Cache="$PWD/cache" -o Acquire::Retries=3 "$@"
}
get update
get install --download-only --no-install-recommends "$2"
for package in cache/archives/*.deb; do dpkg-deb -x "$package" .; done
rm -r lists cache

# Debian 12 has some libraries outside /usr.
loader=$(find "$PWD" -type f -name 'ld-linux*.so.*')
cat >run <<END
#!/bin/sh
program='$PWD'/\$1
shift
exec '$loader' --library-path '${loader%/*}:$(echo "$PWD"/usr/lib/*-linux-gnu)' "\$program" "\$@"
END
chmod +x run
