// Package packages tests the .deb and the .rpm with dpkg and rpm. They are installed on a machine in namespaces, whose
// process 1 is systemd. It runs Docker and Nomad as services.
package packages

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

func testdata(name string) string { return filepath.Join(testbed.Root, "test/packages/testdata", name) }

// format has the commands for one kind of package.
type format struct {
	name string
	// install and fileVersion take a file.
	install, fileVersion string
	purge                string
	// installed prints the version, if the package is installed completely.
	installed string
	// older succeeds if the version %s is older than the version %s.
	older string
}

var formats = []format{{
	name: "deb", install: "dpkg -i ", fileVersion: "dpkg-deb --show --showformat '${Version}' ",
	purge:     "dpkg --purge nomad-kubelet-client",
	installed: "dpkg-query -Wf '${db:Status-Status} ${Version}' nomad-kubelet-client | sed -n 's/^installed //p'",
	older:     "dpkg --compare-versions '%s' lt '%s'",
}, {
	name: "rpm", install: "rpm -U ", fileVersion: "rpm -qp --queryformat '%{EVR}' ",
	purge:     "rpm -e nomad-kubelet-client",
	installed: "rpm -q --queryformat '%{EVR}' nomad-kubelet-client",
	older:     `test "$(rpm --eval '%%{lua: print(rpm.vercmp("%s", "%s"))}')" = -1`,
}}

var programs = strings.Join(shipped.All(), " ")

func prerequisites(t *testing.T) {
	need.Machine(t)
	must(t, devcluster.Prerequisites(t.Context(), devcluster.Options{Dir: "."}, true, t.Output()))
	must(t, devcluster.Require(t.Context(), []devcluster.Prerequisite{
		devcluster.Program("systemctl", "systemd"), devcluster.Program("rpm", "rpm"),
		devcluster.Program("qemu-system-x86_64", "qemu-system-x86"),
	}, true, t.Output()))
}

// pack builds DIR.deb and DIR.rpm from the programs in a directory.
func pack(t *testing.T, version, dir string) {
	here.run(t, fmt.Sprintf("go -C %s/tools/release/packages run . -version %s -arch %s -programs %s %[4]s.deb %[4]s.rpm",
		testbed.Root, version, runtime.GOARCH, dir))
}

// dpkg and rpm sort the versions in the order of their commits.
func TestVersions(t *testing.T) {
	prerequisites(t)
	dir := filepath.Join(t.TempDir(), "empty")
	here.run(t, "mkdir "+dir+"; cd "+dir+"; touch "+programs)
	last := map[string]string{"deb": "0", "rpm": "0"}
	for _, c := range [][2]string{
		{"v0.1.0-rc-1", "0.1.0~rc.1-1"},
		{"v0.1.0-rc.1-3-gabc1234", "0.1.0~rc.1+3.gabc1234-1"},
		{"v0.1.0-rc.2", "0.1.0~rc.2-1"},
		{"v0.1.0", "0.1.0-1"},
		{"v0.1.0-dirty", "0.1.0+0.dirty-1"},
		{"v0.1.0-9-gfff0000-dirty", "0.1.0+9.gfff0000.dirty-1"},
		{"v0.1.0-10-g0123456", "0.1.0+10.g0123456-1"},
		{"v0.1.1", "0.1.1-1"},
	} {
		pack(t, c[0], dir)
		for _, f := range formats {
			version := here.want(t, f.fileVersion+dir+"."+f.name, "^"+regexp.QuoteMeta(c[1])+"$")
			here.run(t, fmt.Sprintf(f.older, last[f.name], version))
			last[f.name] = version
		}
	}
}

// client is the machine, with one of the formats. /share/old is an unpacked archive. /share/old.deb, /share/new.deb
// and the same .rpm files have the versions 0.1.0 and 0.2.0.
type client struct {
	shell
	format
}

// newMachine boots a machine that has the packages in /share.
func newMachine(t *testing.T) (shell, *testbed.Slot) {
	prerequisites(t)
	dir := t.TempDir()
	busybox, err := devcluster.StaticBusybox()
	must(t, err)
	here.run(t, fmt.Sprintf(`share=%s/share; mkdir -p $share/old; cd %s
		cp %s $share/old; cp -rL nomad runsc nvidia %s %s ../deploy/nomad/client.hcl $share
		cd $share; cp -al old new; rm new/nomad-kubelet-runtime
		echo changed | cat old/nomad-kubelet-runtime - >new/nomad-kubelet-runtime`,
		dir, testbed.Bin, programs, busybox, testdata("*.sh")))
	pack(t, "v0.1.0", dir+"/share/old")
	pack(t, "v0.2.0", dir+"/share/new")
	slot := testbed.Reserve(t)
	return boot(t, slot, dir), slot
}

// startCluster makes the machine the only client of a new cluster.
func startCluster(t *testing.T, m shell, slot *testbed.Slot) {
	m.run(t, fmt.Sprintf("sh /share/services.sh %s:%d", slot.Host, slot.Ports.NomadRPC))
	c := slot.Up(t, devcluster.Options{
		NoDocker: true, Out: t.Output(), ClientHCL: "# The machine is the only client.",
		ExtraNomadHCL: strings.ReplaceAll(`
			addresses { rpc = "HOST", serf = "HOST" }
			advertise { rpc = "HOST", serf = "HOST" }`, "HOST", slot.Host.String()),
	})
	t.Chdir(t.TempDir()) // for values.yaml
	t.Setenv("PATH", testbed.Bin+":"+os.Getenv("PATH"))
	t.Setenv("KUBECONFIG", c.KubeconfigFile())
	t.Setenv("NOMAD_ADDR", c.NomadAddress())
	t.Setenv("NOMAD_TOKEN", here.run(t, "cat "+c.ManagementTokenFile()))
	// NOMAD_ADDR is a loopback address. Later runs need no flag.
	here.run(t, fmt.Sprintf("%s --pod-nomad-address http://%s:%d", nomadSetup, slot.Host, slot.Ports.NomadHTTP))
}

func TestPackages(t *testing.T) {
	m, slot := newMachine(t)
	step := func(name string, test func(client, *testing.T)) {
		for _, f := range formats {
			if !t.Run(name+"/"+f.name, func(t *testing.T) { test(client{m, f}, t) }) {
				t.FailNow()
			}
		}
	}
	step("before Nomad and Docker", client.testEarly)
	step("after the archive", client.testTakeOver)

	startCluster(t, m, slot)
	step("with pods", client.testWithPods)
	// Each round has started the pod once, with the same volume.
	m.want(t, "cat "+diary+" | wc -l", fmt.Sprintf("^%d$", len(formats)))
	t.Run("with a VM", client{m, formats[0]}.testWithVM)
}

const (
	// nomadSetup has the default directory for the programs. The namespace is that of the development cluster.
	nomadSetup = "nomad-kubelet nomad-setup --apply -n kube-system"
	stopAgent  = "nomad job stop -detach -namespace nomad-kubelet nomad-kubelet-agent"
	flagsFile  = "/etc/nomad-kubelet/client-setup.conf"
	diary      = "/var/lib/nomad/nomad-kubelet-volumes/*/starts"
	// services changes if Docker or Nomad starts, stops or reloads.
	services = "systemctl show -p ActiveState,InvocationID,ExecReload docker nomad"
	// ourFiles lists all that the package or client-setup has installed.
	ourFiles = `find /etc /opt/cni /opt/pods /usr/bin /usr/local/bin /usr/lib/nomad-kubelet /usr/share/doc -maxdepth 2 \
		\( -name '*nomad-kubelet*' -o -name 'netbridge*' \) ! -path /etc/nomad-kubelet 2>/dev/null || true
		grep -s nomad-kubelet /etc/docker/daemon.json || true`
)

var printed = regexp.MustCompile(`(?m)^    ((?:systemctl|dpkg|/usr/lib/nomad-kubelet/)\S* .*)$`)

// commands returns the commands that an output asks for. It leaves out those for the kernel, which is shared.
func commands(out string) (list []string) {
	for _, match := range printed.FindAllStringSubmatch(out, -1) {
		list = append(list, match[1])
	}
	return list
}

var restarts = []string{"systemctl reload docker", "systemctl restart nomad"}

// change runs a script that must leave the services alone, and must ask for exactly these commands.
func (c client) change(t *testing.T, script string, want ...string) {
	t.Helper()
	before := c.run(t, services)
	out := c.run(t, script)
	t.Logf("%s\n%s", script, out)
	if got := commands(out); !slices.Equal(got, want) {
		t.Fatalf("got the commands %q, want %q", got, want)
	}
	c.want(t, services, "^"+regexp.QuoteMeta(before)+"$")
}

// failToInstall installs the new package, whose setup must fail. It returns the command that finishes the setup.
func (c client) failToInstall(t *testing.T, problem string) (finish string) {
	t.Helper()
	out, err := c.try(c.install + "/share/new." + c.name)
	t.Logf("error: %v\n%s", err, out)
	// The exit code of rpm depends on its version.
	if err == nil && c.name == "deb" || !strings.Contains(out, problem) || len(commands(out)) != 1 {
		t.Fatalf("want an error with %q, and one command", problem)
	}
	return commands(out)[0]
}

// wantPrograms checks that a directory has the programs of /share/old or /share/new.
func (c client) wantPrograms(t *testing.T, dir, release string) {
	t.Helper()
	c.run(t, "for p in "+strings.Join(shipped.ForClient(), " ")+"; do test -x "+dir+"/$p; cmp "+dir+"/$p /share/"+
		release+"/$p; done; grep -q "+dir+"/nomad-kubelet-runtime /etc/docker/daemon.json")
	c.want(t, "nomad-kubelet client-setup", "^Nothing to change")
}

// refuseRemoval checks that a removal fails, and changes nothing.
func (c client) refuseRemoval(t *testing.T, problem string) {
	t.Helper()
	state := ourFiles + "\n" + c.installed
	before := c.run(t, state)
	c.want(t, "! "+c.purge, problem)
	c.want(t, state, "^"+regexp.QuoteMeta(before)+"$")
}

func (c client) remove(t *testing.T) {
	t.Helper()
	c.change(t, c.purge, restarts...)
	c.want(t, ourFiles, "^$")
}

// Nomad is missing at first, and then has its configuration in another directory. Docker does not run.
func (c client) testEarly(t *testing.T) {
	const problem = "install Nomad on this machine, or set --nomad-config-dir"
	c.failToInstall(t, problem)
	c.change(t, c.purge)
	c.want(t, ourFiles, "^$")

	finish := c.failToInstall(t, problem)
	c.run(t, "mkdir -p /etc/nomad /etc/nomad-kubelet; echo --nomad-config-dir=/etc/nomad >"+flagsFile)
	c.change(t, finish, restarts...)
	c.want(t, c.installed, `^0\.2\.0-1$`)
	c.wantPrograms(t, "/usr/local/bin", "new")
	c.run(t, "cmp /etc/nomad/00-nomad-kubelet.hcl /share/client.hcl")
	c.remove(t)
	c.run(t, "rmdir /etc/nomad; rm "+flagsFile)
}

// The archive has installed its programs in a directory that the package does not know.
func (c client) testTakeOver(t *testing.T) {
	const problem = "add the line --program-dir=/opt/pods to " + flagsFile
	c.run(t, "mkdir -p /etc/nomad.d; /share/old/nomad-kubelet client-setup --apply --program-dir /opt/pods")
	finish := c.failToInstall(t, problem)
	c.refuseRemoval(t, problem)
	c.run(t, "echo --program-dir=/opt/pods >"+flagsFile)
	c.change(t, finish)
	c.wantPrograms(t, "/opt/pods", "new")
	c.want(t, "ls /usr/local/bin", "^$")
	c.remove(t)
	c.run(t, "rm "+flagsFile)
}

// join installs the old package, runs the commands that it prints, and returns the ID of the Nomad client.
func (c client) join(t *testing.T) (node string) {
	t.Helper()
	c.change(t, c.install+"/share/old."+c.name, restarts...)
	c.wantPrograms(t, "/usr/local/bin", "old")
	c.run(t, strings.Join(restarts, "\n"))
	node = here.run(t, "nomad node status -t '{{range .}}{{.ID}}{{end}}'")
	here.run(t, "nomad node drain -disable -yes "+node+"; "+nomadSetup)
	return node
}

// A VM does not use the runtime, and runs without the agent.
func (c client) testWithVM(t *testing.T) {
	c.join(t)
	c.run(t, "mkdir -p "+devcluster.VMImageDir+"; truncate -s 1M "+devcluster.VMImageDir+"/empty.img")
	here.run(t, "kubectl apply -f "+testdata("vm.yaml"))
	here.await(t, "kubectl get pod vm -o jsonpath='{.status}'", `"phase":"Running"`)
	here.run(t, stopAgent)
	c.await(t, "! nomad-kubelet client-setup --remove", "pods still run")
	c.refuseRemoval(t, "containers: 0, VMs: 1")
}

// The whole life of a client, with default settings.
func (c client) testWithPods(t *testing.T) {
	const runtimes = "docker info -f '{{range $name, $_ := .Runtimes}}{{$name}} {{end}}'"
	node := c.join(t)
	here.run(t, "kubectl apply -f "+testbed.Root+"/test/install/testdata/claim.yaml")
	here.await(t, "kubectl exec diary-0 -- cat /data/starts", ".")
	const containers = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -q)"
	unharmed := "^" + regexp.QuoteMeta(c.run(t, containers)) + "$"

	// dpkg has run the old prerm when it finds the damage.
	c.run(t, fmt.Sprintf("head -c 1000000 /share/new.%s >/tmp/cut.%[1]s", c.name))
	c.change(t, "! "+c.install+"/tmp/cut."+c.name)
	c.want(t, c.installed, `^0\.1\.0-1$`)
	c.wantPrograms(t, "/usr/local/bin", "old")

	c.change(t, c.install+"/share/new."+c.name)
	c.want(t, c.installed, `^0\.2\.0-1$`)
	c.wantPrograms(t, "/usr/local/bin", "new")
	here.run(t, "kubectl exec diary-0 -- true")

	c.refuseRemoval(t, "the agent still runs here")
	here.run(t, stopAgent)
	c.await(t, "! nomad-kubelet client-setup --remove", "pods still run")
	c.refuseRemoval(t, "containers: 1, VMs: 0")
	c.want(t, containers, unharmed)
	here.run(t, nomadSetup)
	here.run(t, "kubectl delete statefulset diary --cascade=foreground; nomad node drain -enable -yes "+node)
	c.await(t, "nomad-kubelet client-setup --remove", "Nothing was changed")

	c.run(t, "docker run -d --name sandbox --network none --runtime nomad-kubelet-sandbox busybox:1.36")
	c.refuseRemoval(t, "containers: 1, VMs: 0")
	c.run(t, "docker rm -f sandbox")

	written := c.want(t, "cat "+diary, ".")
	c.remove(t)
	c.want(t, "cat "+diary, "^"+regexp.QuoteMeta(written)+"$")
	c.run(t, strings.Join(restarts, "\n"))
	c.await(t, "! "+runtimes+" | grep nomad-kubelet", "^$")
	c.run(t, "grep -q native.cgroupdriver /etc/docker/daemon.json; systemctl is-active docker nomad")
}
