package claimlock

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"
)

func holder(name string, vm bool, claims ...Claim) Holder {
	return Holder{Allocation: name, Log: "ns_" + name + "_uid/c", VM: vm, Claims: claims, PID: os.Getpid()}
}

func TestWhoShares(t *testing.T) {
	volume, alias := t.TempDir(), filepath.Join(t.TempDir(), "alias")
	if err := os.Symlink(volume, alias); err != nil {
		t.Fatal(err)
	}
	// The order is: container, VM, read-only container, read-only VM.
	for i, row := range []string{"y-y-", "----", "y-yy", "--yy"} {
		for j, shares := range row {
			d := Dir(t.TempDir())
			release, err := d.Acquire(holder("first", i%2 == 1, Claim{volume, i > 1}))
			if err != nil {
				t.Fatal(err)
			}
			second := holder("second", j%2 == 1, Claim{t.TempDir(), false}, Claim{alias, j > 1})
			_, err = d.Acquire(second)
			if (err == nil) != (shares == 'y') || err != nil && !strings.Contains(err.Error(), "pod ns/first") {
				t.Errorf("%d and %d: %v", i, j, err)
			}
			release()
			if _, err := d.Acquire(second); err != nil {
				t.Errorf("%d after %d: %v", j, i, err)
			}
		}
	}
}

func TestLockEndsWithHolder(t *testing.T) {
	process, bundle := exec.Command("sleep", "600"), t.TempDir()
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = process.Process.Kill(); _ = process.Wait() }()
	for pid, end := range map[int]func() error{
		0: func() error { return os.Remove(bundle) },
		process.Process.Pid: func() error { // leaves a zombie
			return errors.Join(process.Process.Kill(),
				unix.Waitid(unix.P_PID, process.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil))
		},
	} {
		d, claim := Dir(t.TempDir()), Claim{Dir: t.TempDir()}
		if err := d.Adopt(Holder{Log: "other_hidden_uid/c", Claims: []Claim{claim}, PID: pid, Bundle: bundle}); err != nil {
			t.Fatal(err)
		}
		if _, err := d.Acquire(holder("vm", true, claim)); !errors.Is(err, ErrBusy) || strings.Contains(err.Error(), "hidden") {
			t.Errorf("PID %d: %v", pid, err)
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if _, err := d.Acquire(holder("vm", true, claim)); err != nil {
			t.Errorf("PID %d has ended: %v", pid, err)
		}
	}
}

func TestOneOfManyWins(t *testing.T) {
	d, claim := Dir(t.TempDir()), Claim{Dir: t.TempDir()}
	var all sync.WaitGroup
	var winners atomic.Int32
	for i := range 20 {
		all.Go(func() {
			if _, err := d.Acquire(holder(strconv.Itoa(i), true, claim)); err == nil {
				winners.Add(1)
			}
		})
	}
	if all.Wait(); winners.Load() != 1 {
		t.Errorf("%d VMs have the claim", winners.Load())
	}
}
