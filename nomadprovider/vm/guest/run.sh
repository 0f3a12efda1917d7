#!/bin/sh
# Runs the container's command and then shuts the VM down. The command's output goes
# to the container's log. The agent sends the stop signal, and gets a report with the
# exit code. Without a report, the container has failed. Both pass through the guest
# program, or else through the second serial port.
base=/run/nomad-kubelet
state=/dev/nomad-kubelet serial=
[ -e "$state/ready" ] || state=$base serial=yes
message=$(sed -n '1s/^#message //p' "$base/command")
mkdir -p "${message%/*}/"
# Not ":", because a shell exits if a redirection of a special built-in fails.
true >"$message" && chmod 666 "$message"
rm -f "$state/pid"

if [ -n "$serial" ]; then
	exec 3<>/dev/ttyS1
	# The second stop bit shows the agent that this script listens (command.go).
	stty raw -echo cs8 -parenb cstopb <&3
	while read -r request signal; do
		[ "$request" = signal ] || continue
		until [ -s "$state/pid" ]; do sleep 1; done
		kill -s "$signal" "$(cat "$state/pid")"
	done <&3 &
	listener=$!
fi

# A logout hangs /dev/ttyS0 up for all who have it open. The guest program opens it
# again (internal/guest/output). /dev/console is exempt, but can be the screen.
if [ -p "$state/output" ]; then
	output=$state/output
	exec 4<>"$output" # the pipe keeps a reader while the program restarts
elif grep -q 'ttyS0$' /sys/class/tty/console/active; then
	output=/dev/console
else
	output=/dev/ttyS0
fi

interrupted=
trap interrupted=1 TERM
if [ -s "$base/failed" ]; then
	echo "failed to create the container: $(cat "$base/failed")" >"$message"
	code=128
else
	# In the foreground, because a background command ignores SIGINT and SIGQUIT.
	setsid sh -c 'echo $$ >"$1/pid"; exec sh "$0/command" 2>&1' "$base" "$state" </dev/null >"$output" 3<&- 4<&-
	code=$?
fi
[ -z "$serial" ] || kill "$listener"

if [ -n "$interrupted" ]; then
	# Report nothing if the guest goes down: after a reboot, the command runs again.
	# Other init systems than systemd kill this script during the sleep.
	[ "$(systemctl is-system-running)" != stopping ] || exit
	[ ! -p "$output" ] || cat "$output" >/dev/ttyS0 & # they have ended the guest program
	sleep 15
	[ "$code" -ne 0 ] || code=143
fi
sync
report() { echo "$code"; tail -c 4096 "$message"; }
if [ -n "$serial" ]; then
	report >&3
	stty -cstopb <&3 # waits until the report is sent
	poweroff
else
	# The agent shuts the guest down when it has the report (exit.go).
	report >"$state/report.new"
	mv "$state/report.new" "$state/report"
fi
