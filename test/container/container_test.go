// Package container tests nomad-kubelet dev up --container. The commands run as a user without root, with a Docker
// engine that cannot reach a network.
package container

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/devimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

func TestMain(m *testing.M) {
	need.MachineForMain()
	os.Exit(m.Run())
}

// up starts a cluster with the image of [devimage.Build].
var up = "nomad-kubelet dev up --container" + devimage.Flags

// user runs scripts in a home directory, which has an unpacked release. The user has neither kubectl nor nomad.
type user struct {
	t      testing.TB
	engine *devimage.Engine
	image  string
	home   string
	// exports come before each script.
	exports string
}

func newUser(t testing.TB, imageFlags ...string) *user {
	u := &user{t: t, image: devimage.Build(t, imageFlags...), engine: devimage.Isolated(t)}
	var err error
	u.home, err = os.MkdirTemp("", "user") // others cannot enter that of t.TempDir
	testbed.Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(u.engine.Run(t, fmt.Sprintf(`logs=%s/.dev/test-logs/container; rm -rf $logs; mkdir -p $logs
				set +e; for name in $(docker ps -a --format '{{.Names}}'); do
					docker cp $name:/var/container/.dev/logs $logs/$name; docker logs $name &>$logs/$name.log
					docker exec $name kubectl describe pods &>$logs/$name/pods.txt
				done; echo "The logs are in $logs"`, testbed.Root)))
		}
		os.RemoveAll(u.home)
	})
	u.engine.Run(t, fmt.Sprintf(`cd %s; mkdir release path; cp -r %s/examples release
		cp %s/{nomad-kubelet*,etcd,runsc} release
		for program in /usr/bin/* /usr/sbin/ip "$(command -v docker)"; do
			case ${program##*/} in nomad | kube* | *mamba) ;; *) echo $program ;; esac
		done | xargs ln -sft path 2>/dev/null || true
		ln -sf "$(command -v docker)" path; chown -hR %d .`, u.home, testbed.Root, testbed.Bin, devimage.User))
	return u
}

// in returns the same user for a subtest.
func (u user) in(t *testing.T) *user {
	u.t = t
	return &u
}

func (u *user) try(script string) (string, error) {
	id := fmt.Sprint(devimage.User)
	cmd := exec.Command("nsenter", "--net", fmt.Sprint("--target=", u.engine.PID), "--setuid="+id, "--setgid="+id,
		"/bin/bash", "-eo", "pipefail", "-c", u.exports+"\n"+script)
	cmd.Dir = u.home
	cmd.Env = []string{"HOME=" + u.home, "PATH=" + u.home + "/release:" + u.home + "/path", "DOCKER_HOST=" + u.engine.Host}
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// run runs a script that must succeed.
func (u *user) run(script string) string {
	u.t.Helper()
	out, err := u.try(script)
	if err != nil {
		u.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// prints runs a script that must succeed, with an output that matches a regular expression.
func (u *user) prints(script, want string) string {
	u.t.Helper()
	out := u.run(script)
	if !regexp.MustCompile(want).MatchString(out) {
		u.t.Errorf("%s: want %q, got:\n%s", script, want, out)
	}
	return out
}

// fails is [user.prints] for a script that must fail.
func (u *user) fails(script, want string) {
	u.t.Helper()
	if out, err := u.try(script); err == nil || !regexp.MustCompile(want).MatchString(out) {
		u.t.Errorf("%s: got error %v, want a failure with %q:\n%s", script, err, want, out)
	}
}

// await repeats [user.prints] until it passes.
func (u *user) await(script, want string) {
	u.t.Helper()
	testbed.Expect(u.t, 90*time.Second, u.try, script, want)
}

// use follows the export lines in the output of a command. The variable name gets that of the container.
func (u *user) use(output string) {
	u.exports = strings.Join(regexp.MustCompile(`(?m)^export .*$`).FindAllString(output, -1), "\n") +
		"\nname=$(docker ps -a --format '{{.Names}}' --filter label=nomad-kubelet.io/dev-dir=${KUBECONFIG%/*})"
}

// leftovers lists what Docker has, except images and its own networks.
const leftovers = "docker ps -a --format '{{.Names}}'; docker volume ls -q; docker network ls -q --filter type=custom"

// keeper is a pod that counts its starts on a claim, and serves that number behind a Service.
const keeper = `kubectl apply -f - <<'END'
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: keeper}, spec: {selector: {app: keeper}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: keeper, labels: {app: keeper}}
spec:
  tolerations: [{operator: Exists, effect: NoSchedule}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: c
    image: busybox:1.36
    command: [sh, -c, 'trap "echo stop >>/data/index.html; exit" TERM; echo start | tee -a /data/index.html;
      httpd -p 0.0.0.0:80 -h /data; sleep 1d & wait']
    volumeMounts: [{name: data, mountPath: /data}]
    resources: {limits: {memory: 64Mi}}
END
kubectl wait --for=condition=Ready pod/keeper --timeout=90s`

const containerAddress = "docker inspect -f '{{.NetworkSettings.Networks.bridge.IPAddress}}' $name"

const callKeeper = "timeout 20 kubectl exec keeper -- wget -qO- http://keeper"

// TestOneCluster follows docs/dev/container.md. Its subtests build on each other.
func TestOneCluster(t *testing.T) {
	u := newUser(t)
	u.prints("id -u", fmt.Sprint("^", devimage.User, "$"))
	steps := testbed.Commands(t, "dev/container.md", "Run everything in a container")
	start := steps[0] + devimage.Flags
	out := u.prints(start, `first pod +ran`)
	t.Log(out)
	if strings.Contains(out, "Building") || strings.Contains(out, "DOCKER_HOST") {
		t.Error("the command must use the image that exists, and leave DOCKER_HOST alone")
	}
	u.use(out)

	u.prints(strings.Join(steps[1:len(steps)-1], "\n"), "Hello from Nomad")
	u.run(keeper)
	u.await(callKeeper, "^start$")
	t.Run("from outside", func(t *testing.T) { testFromOutside(u.in(t)) })
	t.Run("status", func(t *testing.T) { testStatus(u.in(t)) })
	t.Run("neighbours", func(t *testing.T) { testNeighbours(u.in(t)) })
	t.Run("load", func(t *testing.T) { testLoad(u.in(t)) })
	t.Run("second start", func(t *testing.T) {
		u := u.in(t)
		u.fails(up+" --clients 1", `has other settings: use its flags \(--no-taints --port-base=14640\)`)
		u.fails("nomad-kubelet dev up", "is in a container: add --container")
		u.fails(up+" --dir other --port-base 14640", "^nomad-kubelet: port 14642 of kube-apiserver is in use: .* set --port-base$")
		u.run("docker exec $name sh -c 'kill -KILL $(cat .dev/run/coredns.pid)'")
		u.await("! nomad-kubelet dev status", "coredns +- +not running")
		u.run(start + "; nomad-kubelet dev status")
		u.prints("docker exec $name ps -o stat= --ppid 1 | grep -c Z || true", "^0$")
	})
	t.Run("restarts", func(t *testing.T) { testRestarts(u.in(t), start) })

	if t.Failed() {
		return // the cleanup keeps the logs
	}
	u.exports = ""
	u.prints(steps[len(steps)-1], "Removed the container")
	u.prints(leftovers+"; ls .dev .dev/logs/nomad.log", "^.dev/logs/nomad.log\n\n.dev:\nlogs$")
}

func testFromOutside(u *user) {
	u.prints("nomad job status; stat -c %a $KUBECONFIG .dev/*.token", "(?s)running.*\n600\n600$")
	u.prints("busybox wget -qO- $NOMAD_ADDR/ui/", "<title>Nomad</title>")
	u.prints(`timeout 60 kubectl port-forward keeper 8081:80 &>/dev/null & trap 'kill $!' EXIT
		until busybox wget -qO- http://127.0.0.1:8081 2>/dev/null; do kill -0 $!; sleep 0.2; done`, "^start$")
	u.prints("kubectl exec keeper -- sh -c 'cd /sys/fs/cgroup; cat memory.max memory/*y.limit_in_bytes; true'",
		"(?m)^67108864$")
	u.prints("nomad-kubelet dev status", `(?s)coredns +\d+ +healthy.*export KUBECONFIG=`+u.home+"/.dev/kubeconfig\n")
	u.prints("docker port $name | sort", "^1001/tcp -> 127.0.0.1:14642\n1002/tcp -> 127.0.0.1:14646$")
}

func testStatus(u *user) {
	u.prints("docker exec $name sh -c 'cat /etc/debian_version; docker --version'", `^13\..*\nDocker version`)
	u.run("kubectl create namespace shop; kubectl label namespace shop nomad-kubelet.io/run=always")
	u.t.Log(u.run("kubectl nomad status"))
	out := u.prints("kubectl nomad status --output=json", "(?s)namespace shop.*driver docker")
	if strings.Contains(out, "zstd") || strings.Contains(out, "not found") {
		u.t.Errorf("want a Docker that reads zstd, and the configuration from the container:\n%s", out)
	}
	u.prints("kubectl nomad bundle b.zip; busybox unzip -l b.zip", "(?s)nomad-kubelet.yaml.*nomad-kubelet.log")
	u.run("docker exec $name kubectl nomad status; kubectl delete namespace shop --wait=false")
}

// testNeighbours calls the container from another one on the same bridge, which has a route to the pods.
func testNeighbours(u *user) {
	address := u.run(containerAddress)
	pod := u.run("kubectl get pod keeper -o jsonpath={.status.podIP}")
	scan := fmt.Sprintf(`docker run --rm --cap-add NET_ADMIN %s bash -c '
		ip route add %[3]s via %[2]s
		for to in %[2]s/{1001,1002,{14640..14659}} %[3]s/80; do
			timeout 2 bash -c "</dev/tcp/$to" 2>/dev/null && echo $to &
		done; wait' | sort`, u.image, address, pod)
	u.prints(scan, "^$")
	// Without the rules, the same scan finds something.
	u.run("docker exec $name sh -c 'nft list table inet container >/run/rules; nft delete table inet container'")
	u.prints(scan, "/1001\n")
	u.run("docker exec $name nft -f /run/rules")
}

func testLoad(u *user) {
	u.run(`mkdir -p app/bin; cp "$(command -v busybox)" app/bin/echo
		for tag in name file pipe; do tar -cC app . | docker import -c "CMD [\"/bin/echo\", \"$tag\"]" - app:$tag; done
		docker save -o app.tar app:file; nomad-kubelet dev load app:name app.tar <(docker save app:pipe)
		for tag in name file pipe; do kubectl run $tag --image app:$tag --restart Never; done
		docker rmi app:{name,file,pipe}`)
	u.await("for tag in name file pipe; do kubectl logs $tag; done", "^name\nfile\npipe$")
	u.fails("nomad-kubelet dev load app:missing", "app:missing is no file, and no image of your Docker")
	u.fails("nomad-kubelet dev load missing.tar", "missing.tar: no such file")
	u.fails("echo text >app:text; nomad-kubelet dev load app:text", "the file app:text: ")
}

func testRestarts(u *user, start string) {
	const identity = "kubectl get pod keeper -o jsonpath='{.metadata.uid} {.status.podIP}'"
	before := "^" + u.run(identity) + "$"
	// Nomad kills the processes that have the IDs of its former plugins.
	const lastPID, firstPID = "docker exec $name sh -c 'echo $$'", "docker exec $name cat .dev/run/etcd.pid"

	u.run("kubectl delete pod hello --now; docker restart $name")
	u.await(callKeeper, "^start\nstop\nstart$")
	u.prints(identity, before)

	address := u.run(containerAddress)
	used := u.run(lastPID + "; docker kill $name >/dev/null")
	u.fails("nomad-kubelet dev status", "is not running: run nomad-kubelet dev up --container")
	// Another container takes the address.
	u.run("docker run -d --name other " + u.image + " sleep 1d")
	u.run(start + "; test $(" + firstPID + ") -gt " + used)
	u.run("test $(" + containerAddress + ") != " + address + "; docker rm -f other")
	u.await(callKeeper, "^start\nstop\nstart\nstart$")

	// New programs need a new image, for which the cache has all downloads.
	begin := time.Now()
	u.run("echo new >>release/nomad-kubelet-runtime")
	u.prints(start, "(?s)^Building the image.*Replacing the container")
	u.t.Logf("a new image and a new container: %.0f s", time.Since(begin).Seconds())
	u.await(callKeeper, "^start\nstop\nstart\nstart\nstop\nstart$")
	u.prints(identity, before)
}

// TestSideBySide runs the demo beside a cluster with two clients.
func TestSideBySide(t *testing.T) {
	demo := newUser(t)
	fleet := *demo
	demo.run("docker volume create mine; docker create --name mine " + demo.image + " true")
	out := demo.prints("nomad-kubelet dev demo --container --sandbox"+devimage.Flags,
		"(?s)demo-vm is up.*exec hello-vm -- wget.*hello-sandbox +nomad-sandbox +Running.*Everything is running")
	t.Log(out)
	demo.use(out)
	demo.prints("kubectl exec hello-sandbox -- dmesg", "gVisor")
	demo.run("kubectl delete --now --wait=false -f release/examples/vm -f release/examples/sandbox")

	second := up + " --dir fleet --clients 2"
	fleet.fails(second+` &>log & trap 'cat log' EXIT
		until grep -qs etcd log; do kill -0 $!; sleep 0.1; done; kill $!; wait $!`,
		"interrupted: the container .* keeps running")
	fleet.use(fleet.run(second))
	fleet.run(keeper)
	fleet.await(callKeeper, "^start$")
	fleet.fails("nomad-kubelet dev client --dir fleet cut client-3", "^nomad-kubelet: the cluster has no client")
	fleet.prints("nomad-kubelet dev client --dir fleet kill client-2", "^client-2 is off.$")
	fleet.fails("nomad-kubelet dev status --dir fleet", "client-2-nomad +- +not running")
	fleet.prints("nomad-kubelet dev client --dir fleet start client-2", "^client-2 is ready.$")

	const inClient = "docker exec $name sh -c 'nsenter -p -t $(cat .dev/run/client-1.pid) sh -c \"echo \\$\\$\"'"
	used := fleet.run(inClient + "; docker kill $name >/dev/null")
	fleet.run("rm -r fleet; " + second + "; test $(docker exec $name sh -c " +
		`'grep ^NSpid /proc/$(cat .dev/run/client-1-dockerd.pid)/status' | cut -f 3) -gt ` + used)
	fleet.await(callKeeper, "^start\nstart")

	fleet.run("rm -r fleet")
	fleet.exports = ""
	fleet.prints("nomad-kubelet dev down --dir fleet", "add --container")
	fleet.prints("nomad-kubelet dev down --dir fleet --container", "Removed the container.*\nRemoved the volume")
	demo.await("kubectl exec deploy/hello -- wget -qO- http://hello", ".")
	demo.prints("docker rm -f $name >/dev/null; nomad-kubelet dev down", "^Removed the volume")
	demo.exports = ""
	demo.prints(leftovers, "^mine\nmine$")
}

// TestProve runs dev prove with a nomad program that differs from the one in the image.
func TestProve(t *testing.T) {
	u := newUser(t)
	u.engine.Run(t, "cp "+testbed.Bin+"/nomad "+u.home+"/own; echo own >>"+u.home+"/own")
	t.Log(u.prints("nomad-kubelet dev prove ./own --container"+devimage.Flags, "^Building the image"))
	u.prints("docker run --rm $(docker images -q nomad-kubelet-dev | sed -n 1p) tail -c 4 /usr/local/bin/nomad", "^own$")
	u.prints(leftovers+"; ls .dev/prove/logs/result.json", "^.dev/prove/logs/result.json$")
}
