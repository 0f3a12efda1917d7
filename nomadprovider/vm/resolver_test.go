package vm

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runResolver runs guest/resolver.sh for a root directory. Programs in its directory bin come first.
func runResolver(t *testing.T, root string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", string(guestResolver), "resolver", root)
	cmd.Env = []string{"PATH=" + root + "/bin:" + os.Getenv("PATH")}
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestNamesWithDotsReachGlibc(t *testing.T) {
	for hosts, want := range map[string]string{
		"files myhostname resolve [!UNAVAIL=return] dns":             "files myhostname resolve dns",
		"mdns [NOTFOUND=return] resolve [!UNAVAIL=return] dns":       "mdns [NOTFOUND=return] resolve dns",
		"mymachines\tresolve [!UNAVAIL=return] files myhostname dns": "mymachines\tresolve files myhostname dns",
		"files resolve [NOTFOUND=return] # no dns":                   "files resolve dns # no dns",
		"files resolve": "files resolve dns",
		// These stay.
		"files resolve dns": "", "files dns": "", "files": "", "files # resolve [!UNAVAIL=return]": "",
	} {
		const others = "# hosts: resolve [!UNAVAIL=return]\npasswd: files [SUCCESS=merge] systemd\nhosts:  "
		root := t.TempDir()
		link, file := root+"/etc/nsswitch.conf", root+"/authselect.conf" // as on Fedora
		err := errors.Join(os.Mkdir(root+"/etc", 0o755), os.WriteFile(file, []byte(others+hosts+"\n"), 0o644),
			os.Symlink(file, link))
		before, statErr := os.Stat(file)
		if err := errors.Join(err, statErr); err != nil {
			t.Fatal(err)
		}
		runResolver(t, root)
		if after, _ := os.Stat(link); want == "" {
			if want = hosts; !os.SameFile(before, after) {
				t.Errorf("%q was written again", hosts)
			}
		}
		runResolver(t, root)
		if got, err := os.ReadFile(file); string(got) != others+want+"\n" {
			t.Errorf("%q: got %q, want %q (error: %v)", hosts, got, want, err)
		}
	}
}

func TestNameServersOfPodComeBeforeLAN(t *testing.T) {
	const modify = "device modify eth0 ipv4.dns-priority 90"
	for _, tc := range []struct {
		card, nmcli          string
		wantFile, wantModify bool
	}{
		{"lan0", "[ $1 != -g ] || echo 0", true, true},
		{"lan0", "[ $1 != -g ] || echo 200", true, false}, // the user's own priority
		{"lan0", "exit 8", true, false},                   // NetworkManager starts later
		{"eth0", "[ $1 != -g ] || echo 0", false, false},
	} {
		root := t.TempDir()
		if err := errors.Join(os.MkdirAll(filepath.Join(root, "sys/class/net", tc.card), 0o755), os.Mkdir(root+"/bin", 0o755),
			os.WriteFile(root+"/bin/nmcli", []byte("#!/bin/sh\necho $* >>$0.calls\n"+tc.nmcli), 0o755)); err != nil {
			t.Fatal(err)
		}
		runResolver(t, root)
		conf, _ := os.ReadFile(root + "/run/NetworkManager/conf.d/nomad-kubelet.conf")
		calls, _ := os.ReadFile(root + "/bin/nmcli.calls")
		if strings.Contains(string(conf), "dns-priority=90") != tc.wantFile ||
			strings.Contains(string(calls), modify) != tc.wantModify {
			t.Errorf("%+v: got the file %q, and the calls %q", tc, conf, calls)
		}
	}
}
