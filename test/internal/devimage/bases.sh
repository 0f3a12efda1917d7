#!/bin/sh
# bases.sh DEBIAN MICROMAMBA creates the two base images of deploy/dev/Dockerfile without a registry. It works in the
# current directory. They download like this machine: with its settings of apt and conda, and with its CAs.
set -eu

unshare --mount debootstrap --variant=minbase --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
	trixie root ${DEBIAN_MIRROR:-}
apt-config dump | grep -E '^Acquire::(Check-|https?::Proxy)' >root/etc/apt/apt.conf.d/99machine || true
# Like the image debian:13-slim, it starts no services, and has no manuals and no translations.
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
printf 'path-exclude /usr/share/%s/*\n' doc man info locale >root/etc/dpkg/dpkg.cfg.d/slim
printf 'path-include /usr/share/doc/*/copyright\nforce-unsafe-io\n' >>root/etc/dpkg/dpkg.cfg.d/slim
rm -rf root/var/cache/apt/archives/*.deb root/var/cache/apt/*.bin root/var/lib/apt/lists/* \
	root/usr/share/man/* root/usr/share/info/* root/usr/share/locale/*
tar -cC root . | docker import - "$1"

cas=/etc/ssl/certs/ca-certificates.crt
install "$(command -v micromamba)" root/usr/bin
install -D -m 644 "${SSL_CERT_FILE:-$cas}" root$cas
[ ! -e "${CONDARC:-$HOME/.condarc}" ] || cp "${CONDARC:-$HOME/.condarc}" root/root/.condarc
tar -cC root . | docker import - "$2"
