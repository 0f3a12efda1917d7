#!/bin/sh
# Unpacks the qemu of Debian 13 with its libraries into the current directory, and writes the program qemu.
set -eu

[ ! -x qemu ] || exit 0
"$(dirname "$0")/../../../tools/test/debian-program.sh" trixie qemu-system-x86

cat >qemu <<END
#!/bin/sh
lib='$PWD/usr/lib/x86_64-linux-gnu'
QEMU_MODULE_DIR=\$lib/qemu exec "\$lib/ld-linux-x86-64.so.2" --library-path "\$lib" '$PWD/usr/bin/qemu-system-x86_64' \\
	-L '$PWD/usr/share/qemu' -L '$PWD/usr/share/seabios' "\$@"
END
chmod +x qemu
