#!/bin/sh
# Runs the container's command and then shuts the VM down. The command's output goes
# to the container's log. On the second serial port, the agent sends the stop signal,
# and this script reports the exit code. Without a report, the container has failed.
base=/run/nomad-kubelet
message=$(sed -n '1s/^#message //p' "$base/command")
mkdir -p "${message%/*}/"
# Not ":", because a shell exits if a redirection of a special built-in fails.
true >"$message" && chmod 666 "$message"
rm -f "$base/pid"

exec 3<>/dev/ttyS1
# The second stop bit shows the agent that this script listens (command.go).
stty raw -echo cs8 -parenb cstopb <&3
while read -r request signal; do
	[ "$request" = signal ] || continue
	until [ -s "$base/pid" ]; do sleep 1; done
	kill -s "$signal" "$(cat "$base/pid")"
done <&3 &
listener=$!

interrupted=
trap interrupted=1 TERM
if [ -s "$base/failed" ]; then
	echo "failed to create the container: $(cat "$base/failed")" >"$message"
	code=128
else
	# In the foreground, because a background command ignores SIGINT and SIGQUIT.
	setsid sh -c 'echo $$ >"$0/pid"; exec sh "$0/command" 2>&1' "$base" </dev/null >/dev/ttyS0 3<&-
	code=$?
fi
kill "$listener"

if [ -n "$interrupted" ]; then
	# Report nothing if the guest goes down: after a reboot, the command runs again.
	# Other init systems than systemd kill this script during the sleep.
	[ "$(systemctl is-system-running)" != stopping ] || exit
	sleep 15
	[ "$code" -ne 0 ] || code=143
fi
sync
{ echo "$code"; tail -c 4096 "$message"; } >&3
stty -cstopb <&3 # waits until the report is sent
poweroff
