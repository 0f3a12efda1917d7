package vmspec

import (
	"strconv"
	"strings"
)

// ParseExit reads the exit code and the termination message of a VM's command from the guest's report.
//
// The returned code is nil if the report is invalid or does not match qemuCode, the exit code of qemu.
func ParseExit(qemuCode int32, report string) (code *int32, message string) {
	line, message, whole := strings.Cut(report, "\n")
	n, err := strconv.ParseUint(strings.TrimSpace(line), 10, 8)
	c := int32(n)
	// If the command exits with code c, the expected values of qemuCode are:
	//   - c.
	//   - c+1, if c is 2, 4, 6 and so on. qemu's isa-debug-exit device can produce only odd codes.
	//   - 1, if the command failed and the guest crashed afterwards.
	// Any other value means that the VM has stopped for an unrelated reason.
	if !whole || err != nil || qemuCode != 0 && c == 0 || qemuCode != c && qemuCode != c|1 && qemuCode != 1 {
		return nil, ""
	}
	return &c, message
}
