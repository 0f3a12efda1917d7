#!/bin/sh
# debian-program.sh SUITE PACKAGE... unpacks packages of another Debian release, with their libraries, into the current
# directory. After that, "./run usr/bin/PROGRAM" runs one of their programs. The machine's packages do not change.
set -eu

[ ! -x run ] || exit 0
"$(dirname "$0")/../../deploy/dev/debian-packages.sh" download "$@"
for package in *.deb; do dpkg-deb -x "$package" .; done
rm ./*.deb

# Debian 12 has some libraries outside /usr.
loader=$(find "$PWD" -type f -name 'ld-linux*.so.*')
cat >run <<END
#!/bin/sh
program='$PWD'/\$1
shift
# nft loads the extensions of iptables, which must be of its own release.
export XTABLES_LIBDIR='$(echo "$PWD"/usr/lib/*-linux-gnu)/xtables'
exec '$loader' --library-path '${loader%/*}:$(echo "$PWD"/usr/lib/*-linux-gnu)' "\$program" "\$@"
END
chmod +x run
