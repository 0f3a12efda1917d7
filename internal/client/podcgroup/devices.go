package podcgroup

import (
	"slices"
	"strings"
)

// AllowDevices adds rules such as "/dev/nvidia0 rw" to the devices that systemd allows in a scope.
func AllowDevices(scope string, rules []string) error {
	out, err := askSystemctl("show", "--property=DevicePolicy,DeviceAllow", scope)
	if err != nil {
		return err
	}
	has := strings.Split(out, "\n")
	if slices.Contains(has, "DevicePolicy=auto") { // allows all devices, but only while the list is empty
		return nil
	}
	var missing []string
	for _, rule := range rules {
		if !slices.Contains(has, "DeviceAllow="+rule) {
			missing = append(missing, "DeviceAllow="+rule)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return systemctl(append([]string{"set-property", "--runtime", scope}, missing...)...)
}
