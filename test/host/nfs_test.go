package host

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// nfsExport is a directory of Linux's NFS server, which runs on the VM, too. testdata/nfs.yaml names it.
const nfsExport = "/srv/nfs"

// onServer runs a script in the exported directory.
func onServer(t *testing.T, script string) string {
	t.Helper()
	return run(t, onVM("cd "+nfsExport+"; "+script)...)
}

// awaitFailedMount waits until a pod has such an event, and checks that its container has not started.
func (s *site) awaitFailedMount(t *testing.T, app, pattern string) {
	t.Helper()
	p := s.await(t, app, "reports a failed mount", func(p *corev1.Pod) error {
		events := run(t, "kubectl", "events", "--for", "pod/"+app)
		if p.Status.Phase == corev1.PodPending && !regexp.MustCompile("(?s)FailedMount.*"+pattern).MatchString(events) {
			return errors.New(events)
		}
		return nil
	})
	if p.Status.Phase != corev1.PodPending {
		t.Errorf("%s is %s, want it to wait for its volume: %s", app, p.Status.Phase, p.Status.Message)
	}
}

func (s *site) testNFS(t *testing.T) {
	run(t, onVM("mkdir "+nfsExport)...)
	onServer(t, `mkdir -p plain share/claim open/own closed; echo secret >closed/file; ln -s ../closed open/link
		echo "$PWD `+vmAddress+`(rw,no_root_squash,no_subtree_check)" >/etc/exports
		printf '[nfsd]\ngrace-time=10\nlease-time=10\n' >/etc/nfs.conf; systemctl restart nfs-server`)
	s.create(t, "nfs", "nfs")
	s.await(t, "nfs-writer", "runs", phase(corev1.PodRunning))
	inWriter := func(t *testing.T, script string) string {
		return run(t, "kubectl", "exec", "nfs-writer", "--", "sh", "-ec", script)
	}

	t.Run("three kinds of volumes", func(t *testing.T) {
		mounts := inWriter(t, "for v in plain driver own; do echo $v >/$v/file; done; cat /proc/mounts")
		if got := onServer(t, "cat plain/file share/claim/file open/own/file"); got != "plain\ndriver\nown" {
			t.Errorf("the server has %q", got)
		}
		for _, want := range []string{` /plain nfs .*vers=3,`, ` /driver nfs4 .*vers=4\.1,`, ` /own nfs4 `} {
			if !regexp.MustCompile(want).MatchString(mounts) {
				t.Errorf("no mount matches %q:\n%s", want, mounts)
			}
		}
	})
	t.Run("outside of the listed path", func(t *testing.T) {
		p := s.await(t, "nfs-outside", "is rejected", phase(corev1.PodFailed))
		if !strings.Contains(p.Status.Message, "hostAccess.nfsPaths") {
			t.Errorf("got message %q, want the setting", p.Status.Message)
		}
		s.awaitFailedMount(t, "nfs-link", "")
		run(t, "kubectl", "delete", "pod", "nfs-outside", "nfs-link")
	})
	t.Run("a reader waits for a missing directory", func(t *testing.T) {
		s.awaitFailedMount(t, "nfs-reader", "(?i)no such file")
		onServer(t, "mkdir late")
		s.await(t, "nfs-reader", "has succeeded", phase(corev1.PodSucceeded))
		awaitOutput(t, "plain\ntouch: /plain/new: Read-only file system", "logs", "nfs-reader")
		inWriter(t, "touch /plain/new")
	})
	t.Run("a stopped server stalls no other pod", func(t *testing.T) {
		onServer(t, "systemctl stop nfs-server")
		inWriter(t, "(echo meanwhile >/plain/later) >/dev/null 2>&1 &")
		s.create(t, "nfs", "done")
		s.await(t, "done-nfs", "has succeeded", phase(corev1.PodSucceeded))
		run(t, "kubectl", "delete", "job", "done-nfs", "--cascade=foreground")
		onServer(t, "test ! -e plain/later; systemctl start nfs-server")
		awaitOutput(t, "meanwhile", "exec", "nfs-writer", "--", "cat", "/plain/later")
	})
	t.Run("a dead mount fails the pod", func(t *testing.T) {
		onServer(t, "rm -r share/claim")
		if p := s.await(t, "nfs-writer", "has failed", phase(corev1.PodFailed)); p.Status.Reason != "VolumeMountLost" {
			t.Errorf("got reason %s: %s", p.Status.Reason, p.Status.Message)
		}
	})
	run(t, "kubectl", "delete", "pods", "-l", "part=nfs")
	if left := onServer(t, "sed -En '/ nfs4? /p' /proc/mounts; cat plain/file open/own/file"); left != "plain\nown" {
		t.Errorf("want no mount, and the files on the server, got:\n%s", left)
	}
}
