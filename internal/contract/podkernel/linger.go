package podkernel

import (
	"os"
	"slices"
	"strings"
	"time"
)

// Linger is how long the data that a pod's last container has sent gets to arrive.
const Linger = 10 * time.Second

// AwaitSent waits until this kernel has no TCP data left to send, but at most for [Linger].
func AwaitSent() {
	read := func(name string) string {
		text, _ := os.ReadFile("/proc/net/" + name) // a missing table has no connections
		return string(text)
	}
	for end := time.Now().Add(Linger); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if !established(read("snmp")) && !closing(read("tcp")+read("tcp6")) {
			return
		}
	}
}

// established is for gVisor. It lists no closed socket, but counts one as established until it has sent all its data.
func established(snmp string) bool {
	column := -1
	for line := range strings.Lines(snmp) {
		switch f := strings.Fields(line); {
		case len(f) == 0 || f[0] != "Tcp:":
		case column < 0:
			column = slices.Index(f, "CurrEstab")
		default:
			return column < len(f) && f[column] != "0"
		}
	}
	return false
}

// closing reports whether a table of Linux has a connection whose end the peer has yet to confirm.
func closing(table string) bool {
	const state, finWait1, lastAck, bothClosing = 3, "04", "09", "0B"
	for line := range strings.Lines(table) {
		if f := strings.Fields(line); len(f) > state && slices.Contains([]string{finWait1, lastAck, bothClosing}, f[state]) {
			return true
		}
	}
	return false
}
