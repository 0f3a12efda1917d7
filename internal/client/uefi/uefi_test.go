package uefi

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

func TestFind(t *testing.T) {
	vendor, own := t.TempDir(), t.TempDir()
	describe := func(arch, format, feature, code string) string {
		return fmt.Sprintf(`{"interface-types": ["uefi"], "targets": [{"architecture": %q}], "features": [%q], "mapping": {
			"device": "flash", "executable": {"filename": "%[5]s/%[4]s", "format": %[3]q},
			"nvram-template": {"filename": "%[5]s/vars", "format": %[3]q}}}`, arch, feature, format, code, vendor)
	}
	for path, text := range map[string]string{
		vendor + "/a": "", vendor + "/b": "", vendor + "/vars": "123",
		vendor + "/10-secure.json":  describe("x86_64", "raw", "requires-smm", "a"),
		vendor + "/20-arm.json":     describe("aarch64", "raw", "", "a"),
		vendor + "/30-qcow2.json":   describe("x86_64", "qcow2", "", "a"),
		vendor + "/40-removed.json": describe("x86_64", "raw", "", "gone"),
		vendor + "/50-off.json":     describe("x86_64", "raw", "", "a"), own + "/50-off.json": "",
		vendor + "/60-usual.json": describe("x86_64", "raw", "acpi-s3", "a"),
		own + "/55-own.json":      describe("x86_64", "raw", "", "b"),
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := []Firmware{{vendor + "/b", vendor + "/vars", 3}, {vendor + "/a", vendor + "/vars", 3}}
	if got := (Dirs{vendor, own}).Find(); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
