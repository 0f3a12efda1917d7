#!/bin/sh
# Unpacks the qemu of Debian 13 with its libraries into the current directory, and writes the program qemu.
set -eu

[ ! -x qemu ] || exit 0
mkdir -p lists/partial cache/archives/partial
: >status
echo 'deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main' >sources
get() {
	apt-get -qq -o Dir::Etc::SourceList="$PWD/sources" -o Dir::Etc::SourceParts=- -o Dir::State::Lists="$PWD/lists" \
		-o Dir::State::Status="$PWD/status" -o Dir::Cache="$PWD/cache" "$@"
}
get update
get install --download-only --no-install-recommends qemu-system-x86
for package in cache/archives/*.deb; do dpkg-deb -x "$package" .; done
rm -r lists cache

cat >qemu <<END
#!/bin/sh
lib='$PWD/usr/lib/x86_64-linux-gnu'
QEMU_MODULE_DIR=\$lib/qemu exec "\$lib/ld-linux-x86-64.so.2" --library-path "\$lib" '$PWD/usr/bin/qemu-system-x86_64' \\
	-L '$PWD/usr/share/qemu' -L '$PWD/usr/share/seabios' "\$@"
END
chmod +x qemu
