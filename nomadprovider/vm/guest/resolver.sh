#!/bin/sh
# Makes the guest find names as a pod does. $1 is its root directory, or empty. It
# changes nothing in a guest that needs no change.
status=0

# systemd-resolved adds search domains only to names without a dot, and its module ends
# the lookup. So SERVICE.NAMESPACE must reach glibc's module dns, which adds them.
edit='/^hosts:[^#]*[[:space:]]resolve/ {
	s/([[:space:]]resolve)[[:space:]]*\[[^]]*\]/\1/
	/^[^#]*[[:space:]]dns/! s/[[:space:]]resolve/& dns/
}'
file=$1/etc/nsswitch.conf
if grep -qs resolve "$file" && [ "$(sed -E "$edit" "$file")" != "$(cat "$file")" ]; then
	sed -E -i "$edit" "$(readlink -f "$file")" || status=1
fi

# cloud-init does not tell NetworkManager to ignore the name servers of a LAN, and those
# would come first. Other cards have the priority 100, and a VPN has 50. This lasts until
# the next boot, and a priority in the card's profile wins.
file=$1/run/NetworkManager/conf.d/nomad-kubelet.conf
if [ -e "$1/sys/class/net/lan0" ] && [ ! -e "$file" ] && command -v nmcli >/dev/null; then
	mkdir -p "${file%/*}"
	printf '%s\n' '[connection-nomad-kubelet]' match-device=interface-name:eth0 ipv4.dns-priority=90 >"$file" || status=1
	# If NetworkManager runs already, the file reaches the card only when that connects again.
	if nmcli general reload conf 2>/dev/null && profile=$(nmcli -g GENERAL.CON-PATH device show eth0) &&
		[ -n "$profile" ] && [ "$(nmcli -g ipv4.dns-priority connection show "$profile")" = 0 ]; then
		nmcli device modify eth0 ipv4.dns-priority 90 >/dev/null || status=1
	fi
fi
exit $status
