#!/bin/sh
# virtiofsd.sh FILE writes Debian 13's virtiofsd as the program FILE, which must be in a directory libexec. Its
# libraries go into the lib beside that. Debian 12 has only the old program in C, and conda-forge has none.
# The current directory must be empty, except for these scripts.
set -eu
umask 022
packages="sh $(dirname "$0")/debian-packages.sh"
OMIT='debconf|uidmap|libsubid|libse(linux|manage|pol)|libpam' $packages download trixie virtiofsd
$packages unpack root

own=${1%/*}/../lib/virtiofsd
mkdir -p "${1%/*}"
rm -rf "$own"
mkdir -p "$own"
cd root/usr/lib/x86_64-linux-gnu
cp -L libc.so.6 libm.so.6 libgcc_s.so.1 libseccomp.so.2 libcap-ng.so.0 "$own"
cp ../../libexec/virtiofsd "$own/program"
cp -L ld-linux-x86-64.so.2 "$own/virtiofsd" # the process gets the name of its loader

cat >"$1.new" <<'END'
#!/bin/sh
own=${0%/*}/../lib/virtiofsd
exec "$own/virtiofsd" --library-path "$own" "$own/program" "$@"
END
chmod +x "$1.new"
"$1.new" --version
mv "$1.new" "$1"
