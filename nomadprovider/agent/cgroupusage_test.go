package agent

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/moby/moby/api/types/container"
)

func TestReadCgroup2(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{
		"memory.peak": "4096\n", "cgroup.procs": strconv.Itoa(os.Getpid()) + "\n",
		"io.stat": "4000:1 rbytes=512 wbytes=1024 rios=3 wios=5 dbytes=0 dios=0\n4000:2 \n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var docker engineStats
	docker.BlkioStats.IoServiceBytesRecursive = []container.BlkioStatEntry{
		{Major: 4000, Minor: 1, Op: "read", Value: 512}, {Major: 4000, Minor: 1, Op: "write", Value: 1024},
	}
	u := docker.cgroupUsage(0)
	readCgroup(u, dir)
	const device = "/dev/block/4000:1"
	if u.PeakMemory != 4096 || u.Processes != 1 || u.OpenFiles < 3 || u.Reads[device] != 3 || u.Writes[device] != 5 ||
		u.ReadBytes[device] != 512 || u.WrittenBytes[device] != 1024 {
		t.Errorf("got %+v", u)
	}
}
