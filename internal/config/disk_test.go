package config

import (
	"strings"
	"testing"
)

func TestDiskPressureThresholds(t *testing.T) {
	const gi = 1 << 30
	for _, c := range []struct {
		settings             string
		total, bytes, inodes int64
	}{
		{"{}", 1000, 100, 50},
		{"{}", 200 * gi, 20 * gi, 10 * gi},
		{"{minFree: " + FormerMinFree + ", minFreeInodes: " + FormerMinFreeInodes + "}", 250 * gi, 4 * gi, 100_000},
		{"{minFree: 10%, minFreeInodes: 2.5%}", 200 * gi, 20 * gi, 5 * gi},
		{"{minFree: 20Gi, minFreeInodes: 5000000}", 250 * gi, 20 * gi, 5_000_000},
		{"{minFree: 0%, minFreeInodes: 0}", 250 * gi, 0, 0},
		{"{minFreeInodes: 500k}", 0, 0, 0}, // btrfs reports no inodes
	} {
		cfg, err := load(t, "diskPressure: "+c.settings)
		if err != nil {
			t.Fatal(err)
		}
		if b, i := cfg.DiskPressure.Bytes(c.total), cfg.DiskPressure.Inodes(c.total); b != c.bytes || i != c.inodes {
			t.Errorf("%s of %d: got %d bytes and %d inodes, want %d and %d", c.settings, c.total, b, i, c.bytes, c.inodes)
		}
	}
	for _, bad := range []string{
		"minFree: 100%", "minFree: -1Gi", "minFree: 5 GB", "minFreeInodes: NaN%", "transitionPeriod: -1s",
	} {
		key, _, _ := strings.Cut(bad, " ")
		if _, err := load(t, "diskPressure: {"+bad+"}"); err == nil || !strings.Contains(err.Error(), "diskPressure."+key) {
			t.Errorf("%s: got the error %v, want one that names the key", bad, err)
		}
	}
}
