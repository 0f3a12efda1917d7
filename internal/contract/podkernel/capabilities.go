package podkernel

import (
	"slices"
	"strings"
)

// Capabilities are those of Linux 5.9, the latest version that has added one.
var Capabilities = strings.Fields(`CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP
	LINUX_IMMUTABLE NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT
	SYS_PTRACE SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE
	AUDIT_CONTROL SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE`)

// The capabilities for which a kernel needs preparation.
const NetAdmin, NetRaw = "NET_ADMIN", "NET_RAW"

// Has reports whether the rights include one of [Capabilities].
func (r Rights) Has(capability string) bool {
	return r.Privileged || slices.Contains(r.Capabilities, capability)
}
