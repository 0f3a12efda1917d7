package diskfile

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/uefi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A VM that has moved gets the firmware that fits its variables.
func TestUEFIFitsVariables(t *testing.T) {
	dir, template := Dir(t.TempDir()), t.TempDir()+"/vars"
	if err := errors.Join(os.MkdirAll(dir.Path(vmspec.State), 0o700), os.WriteFile(template, []byte("12"), 0o600)); err != nil {
		t.Fatal(err)
	}
	small, large := uefi.Firmware{Code: "/small", Vars: template, VarsSize: 2}, uefi.Firmware{Code: "/large", VarsSize: 4}
	for _, c := range []struct {
		found []uefi.Firmware
		want  string
	}{
		{nil, "install the package ovmf"}, {[]uefi.Firmware{small, large}, "<nil> /small"},
		{[]uefi.Firmware{large, small}, "<nil> /small"}, {[]uefi.Firmware{large}, "does not fit"},
	} {
		err := dir.linkUEFI(c.found)
		code, _ := os.Readlink(dir.Path(vmspec.FirmwareCode))
		if got := fmt.Sprint(err, " ", code); !strings.Contains(got, c.want) {
			t.Errorf("%v: got %s, want %s", c.found, got, c.want)
		}
	}
}
