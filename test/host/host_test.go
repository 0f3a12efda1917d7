package host

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// site is a cluster whose only Nomad client is the VM.
type site struct {
	*devcluster.Cluster
	kube kubernetes.Interface
	// manifest is the content of testdata/*.yaml.
	manifest string
	bootID   string
	// qemu is the command that starts the VM.
	qemu []string
}

// TestHost has subtests that build on each other, because each pod start takes long.
func TestHost(t *testing.T) {
	s := newSite(t, setup{})
	if !t.Run("pods", s.testPods) {
		return
	}
	t.Run("memory limits", s.testMemory)
	t.Run("resize", s.testResize)
	t.Run("cgroup of a pod", s.testPodCgroup)
	t.Run("limits of a VM", s.testVMLimits)
	t.Run("doctor", s.testDoctor)
	t.Run("NFS", s.testNFS)
	t.Run("restart of Nomad", s.testNomadRestart)
	t.Run("restart of Docker", s.testDockerRestart)
	t.Run("reboot", s.testReboot)
	t.Run("no inotify instances", s.testInotify)
	t.Run("starts", s.testStarts)
}

// setup is how a site differs from the usual one.
type setup struct {
	// network is that of the virtual node. The default is Nomad's bridge.
	network  translate.NetworkMode
	runtimes map[string]translate.Runtime
	// flags are further ones of qemu. files go into the release. script runs on the VM before client-setup.
	flags, files []string
	script       string
}

func newSite(t *testing.T, with setup) *site {
	s := &site{}
	for _, name := range []string{"pods", "nfs", "vm", "kvm"} {
		manifest, err := os.ReadFile("testdata/" + name + ".yaml")
		must(t, err)
		s.manifest += "---\n" + string(manifest)
	}
	t.Setenv("PATH", testbed.Bin+":"+os.Getenv("PATH"))
	t.Chdir(t.TempDir())
	run(t, "mount", "-t", "tmpfs", "run", "/run")
	slot := testbed.Reserve(t)
	if len(with.files) > 0 {
		must(t, os.Mkdir("extra", 0o755))
		run(t, slices.Concat([]string{"ln", "-s"}, with.files, []string{"extra"})...)
	}
	s.qemu = boot(t, slot, with.flags...)
	c := slot.Up(t, devcluster.Options{
		Timeout: patience, NoDocker: true, NoTaints: true, Out: t.Output(),
		ClientHCL: "# This agent is only a server.",
		ExtraNomadHCL: fmt.Sprintf(`
			addresses { rpc = "0.0.0.0" }
			advertise { rpc = %q }
			server { heartbeat_grace = "10m" }`, ownAddress),
		Configure: func(c *config.Config) {
			c.VirtualNodes[0].Network = cmp.Or(with.network, c.VirtualNodes[0].Network)
			c.VirtualNodes[0].Runtimes = with.runtimes
			access := &c.VirtualNodes[0].HostAccess
			access.HostPaths = []string{"/var/diary"}
			access.NFSServers, access.NFSPaths = []string{vmAddress}, []string{vmAddress + ":" + nfsExport + "/open"}
		},
	})
	s.Cluster, s.kube = c.Cluster, c.Kube
	t.Setenv("KUBECONFIG", s.KubeconfigFile())
	t.Setenv("NOMAD_ADDR", s.NomadAddress())
	t.Setenv("NOMAD_TOKEN", run(t, "cat", s.ManagementTokenFile()))

	s.bootID = awaitBoot(t, "")
	pause := regexp.MustCompile(`infra_image = (".*")`).FindStringSubmatch(deploynomad.Client)[1]
	out := run(t, onVM(`docker import image.tar busybox:1.36
		docker import -c 'CMD ["sh", "-c", "trap exit TERM; sleep 1d & wait"]' image.tar `+pause+"\n"+with.script+`
		release/nomad-kubelet client-setup --apply 2>&1; systemctl reload docker; systemctl restart nomad
		docker info -f 'Linux {{.KernelVersion}}, Docker {{.ServerVersion}}, cgroup v{{.CgroupVersion}} {{.CgroupDriver}}'
		`)...)
	t.Log(out)
	if !strings.Contains(out, "inotify instances") || !strings.HasSuffix(out, "cgroup v2 systemd") {
		t.Error("want a warning about inotify instances, and cgroup v2 with Docker's driver systemd")
	}
	run(t, "nomad", "namespace", "apply", agentapi.Namespace)
	run(t, "nomad", "job", "run", "-detach", repository("deploy/nomad/agent.nomad.hcl"))
	return s
}

// create creates some parts of the manifest.
func (s *site) create(t *testing.T, round, parts string) {
	t.Helper()
	must(t, os.WriteFile("pods.yaml", []byte(strings.ReplaceAll(s.manifest, "ROUND", round)), 0o644))
	run(t, "kubectl", "create", "-f", "pods.yaml", "-l", "part in ("+parts+")")
}

// await waits until the only pod of an app passes a check.
func (s *site) await(t *testing.T, app, what string, check func(*corev1.Pod) error) (p *corev1.Pod) {
	t.Helper()
	until(t, app+" "+what, func() error {
		list, err := s.kube.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
		if err != nil || len(list.Items) != 1 {
			return cmp.Or(err, fmt.Errorf("it has %d pods", len(list.Items)))
		}
		p = &list.Items[0]
		if err := check(p); err != nil {
			status, _ := json.Marshal(p.Status)
			return fmt.Errorf("%w: %s", err, status)
		}
		return nil
	})
	return p
}

func phase(want corev1.PodPhase) func(*corev1.Pod) error {
	return func(p *corev1.Pod) error {
		if p.Status.Phase != want {
			return fmt.Errorf("it is %s", p.Status.Phase)
		}
		return nil
	}
}

// works checks that a web pod is ready, and serves its ConfigMap and Secret at its address.
func works(p *corev1.Pod) error {
	if p.Status.Phase != corev1.PodRunning || !p.Status.ContainerStatuses[0].Ready {
		return errors.New("it is not ready")
	}
	client := http.Client{Timeout: 10 * time.Second}
	for path, want := range map[string]string{
		"env": "hello swordfish\n", "config/greeting": "hello", "secret/password": "swordfish",
	} {
		response, err := client.Get("http://" + p.Status.PodIP + ":8080/" + path)
		if err != nil {
			return err
		}
		got, err := io.ReadAll(response.Body)
		if err = errors.Join(err, response.Body.Close()); err != nil || string(got) != want {
			return fmt.Errorf("%s: got %q and error %v, want %q", path, got, err, want)
		}
	}
	return nil
}

// awaitOutput repeats a kubectl command until it prints a text. It fails while the agent is not connected.
func awaitOutput(t *testing.T, want string, args ...string) {
	t.Helper()
	until(t, "kubectl "+args[0]+" works", func() error {
		got, err := try(append([]string{"kubectl"}, args...)...)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

// startWork starts a web pod and a Job that keeps running.
func (s *site) startWork(t *testing.T, round string) {
	t.Helper()
	s.create(t, round, "web,work")
	s.await(t, "web-"+round, "works", works)
	s.await(t, "work-"+round, "runs", phase(corev1.PodRunning))
	// Nomad gives up an allocation that is still pending when its client goes away.
	until(t, "Nomad knows that the pods run", func() error {
		out, err := try("nomad", "alloc", "status", "-t", "{{range .}}{{.ClientStatus}} {{end}}")
		if strings.Contains(out, "pending") {
			err = errors.New(out)
		}
		return err
	})
}

// checkInterrupted checks the pods of [site.startWork] after their containers were stopped.
func (s *site) checkInterrupted(t *testing.T, round string) {
	t.Helper()
	web := s.await(t, "web-"+round, "has restarted in place", func(p *corev1.Pod) error {
		if p.Status.ContainerStatuses[0].RestartCount == 0 {
			return fmt.Errorf("it is %s without a restart: %s", p.Status.Phase, p.Status.Message)
		}
		return works(p)
	})
	awaitOutput(t, "swordfish", "exec", web.Name, "--", "cat", "/www/secret/password")
	work := s.await(t, "work-"+round, "has ended", func(p *corev1.Pod) error {
		if p.Status.Phase == corev1.PodSucceeded {
			return nil
		}
		return phase(corev1.PodFailed)(p)
	})
	end := work.Status.ContainerStatuses[0].State.Terminated
	t.Logf("%s is %s: %s: %v", work.Name, work.Status.Phase, work.Status.Reason, end)
	if work.Status.Phase != corev1.PodFailed || work.Status.Reason == "" && (end == nil || end.ExitCode == 0) {
		t.Error("the interrupted pod must fail, with a reason or an exit code")
	}
}

func (s *site) testPods(t *testing.T) {
	s.create(t, "first", "done")
	s.startWork(t, "first")
	awaitOutput(t, "hello swordfish", "logs", "web-first")
	awaitOutput(t, "swordfish", "exec", "web-first", "--", "cat", "/www/secret/password")
	s.await(t, "done-first", "has succeeded", phase(corev1.PodSucceeded))
	run(t, "kubectl", "wait", "--for=condition=Complete", "job/done-first")
	awaitOutput(t, "finished", "logs", "-c", "c", "job/done-first")
}

// On cgroup v2, an OOM kill ends the whole container. Debian's runc itself usually needs more than 10 MiB. If it
// gets by with less, the container checks that it has that limit.
func (s *site) testMemory(t *testing.T) {
	s.create(t, "first", "memory")
	for app, want := range map[string]string{
		"oom-first":  "^OOMKilled: $",
		"tiny-first": "^(StartError|OOMKilled): .*memory limit of 10Mi is probably too small|^Completed: $",
	} {
		end := s.await(t, app, "has ended", func(p *corev1.Pod) error {
			if p.Status.Phase == corev1.PodSucceeded {
				return nil
			}
			return phase(corev1.PodFailed)(p)
		}).Status.ContainerStatuses[0].State.Terminated
		t.Log(app, end.Reason)
		if got := end.Reason + ": " + end.Message; !regexp.MustCompile(want).MatchString(got) {
			t.Errorf("%s: got %q, want %q", app, got, want)
		}
	}
	run(t, "kubectl", "delete", "pods", "-l", "part=memory")
	// The starts of these pods have made systemd write the cgroups of the others again.
	const read = "cd /sys/fs/cgroup; echo $(cat memory.swap.max memory.oom.group)"
	if got := run(t, "kubectl", "exec", "web-first", "--", "sh", "-c", read); got != "0 1" {
		t.Errorf("memory.swap.max and memory.oom.group of an earlier pod are %q, want 0 and 1", got)
	}
	if failed := run(t, onVM("systemctl list-units --failed --no-legend 'docker-*'")...); failed != "" {
		t.Errorf("failed scopes are left:\n%s", failed)
	}
}

// hostCheck returns a check of doctor.
func (s *site) hostCheck(t *testing.T, what string) report.Check {
	t.Helper()
	var r report.Report
	out := run(t, "nomad-kubelet", "doctor", "--config", s.ConfigFile(), "--output=json")
	must(t, json.Unmarshal([]byte(out), &r))
	for _, c := range r.Checks {
		if c.Where == "client debian" && c.What == what {
			return c
		}
	}
	must(t, r.WriteText(t.Output()))
	t.Fatalf("doctor has no check %q", what)
	return report.Check{}
}

// testDoctor follows the remedy for Debian's limit of inotify instances.
func (s *site) testDoctor(t *testing.T) {
	c := s.hostCheck(t, "inotify instances")
	if c.Result != report.Warn {
		t.Fatalf("got %+v, want a warning", c)
	}
	run(t, onVM(c.Remedy)...)
	if c := s.hostCheck(t, "operating system"); c.Result != report.OK {
		t.Errorf("after the remedy: got %+v, want no problem", c)
	}
}

func (s *site) testNomadRestart(t *testing.T) {
	run(t, onVM("systemctl restart nomad")...)
	awaitOutput(t, "swordfish", "exec", "web-first", "--", "cat", "/www/secret/password")
	for _, p := range []*corev1.Pod{
		s.await(t, "web-first", "works", works), s.await(t, "work-first", "runs", phase(corev1.PodRunning)),
	} {
		if n := p.Status.ContainerStatuses[0].RestartCount; n != 0 {
			t.Errorf("%s has restarted %d times", p.Name, n)
		}
	}
}

func (s *site) testDockerRestart(t *testing.T) {
	run(t, onVM("systemctl restart docker")...)
	s.checkInterrupted(t, "first")
}

func (s *site) testReboot(t *testing.T) {
	s.startWork(t, "second")
	_, _ = try(onVM("systemctl reboot")...) // the connection may break
	s.bootID = awaitBoot(t, s.bootID)
	s.checkInterrupted(t, "second")
	awaitResized(t)
}

// testInotify also shows that new pods work after the reboot.
func (s *site) testInotify(t *testing.T) {
	awaitOutput(t, "finished", "logs", "-c", "c", "job/done-first") // the agent needs an instance to start
	run(t, onVM("sysctl fs.inotify.max_user_instances=0")...)
	s.create(t, "last", "web,done")
	s.await(t, "web-last", "works", works)
	s.await(t, "done-last", "has succeeded", phase(corev1.PodSucceeded))
	awaitOutput(t, "hello swordfish", "logs", "web-last")
}

// testStarts checks that no container has run without a network, and that no container of a Job has run twice.
func (s *site) testStarts(t *testing.T) {
	diary, starts := run(t, onVM("cat /var/diary/starts")...), map[string]int{}
	for line := range strings.Lines(diary) {
		app, address, _ := strings.Cut(strings.TrimSpace(line), " ")
		starts[app]++
		if !strings.Contains(address, "inet ") {
			t.Errorf("%s has started without an address", app)
		}
	}
	for _, app := range []string{"done-first", "work-first", "work-second", "done-last"} {
		if starts[app] != 1 {
			t.Errorf("%s has started %d times, want once:\n%s", app, starts[app], diary)
		}
	}
	s.await(t, "done-first", "is still a success", phase(corev1.PodSucceeded))
}
