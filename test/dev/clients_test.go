package dev

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// podOn returns a command that runs a web server on a Nomad client. The pod has the name of the client.
func podOn(client string) string {
	return fmt.Sprintf(`kubectl run %[1]s --image=busybox:1.36 --overrides='{"spec": {"nodeName": "nomad"}, "metadata":
		{"annotations": {"nomad-kubelet.io/constraints": "[{attribute: \"${node.unique.name}\", value: %[1]s}]"}}}' \
		`, client) + webServer
}

func TestClients(t *testing.T) {
	t.Parallel()
	s := newShell(t, root+"/bin")
	s.fails("nomad-kubelet dev up --clients 9", "between 0 and 8")
	s.fails("nomad-kubelet dev client cut client-1", "nothing is running")
	steps := commands(t, "dev/cluster.md", "Test failures with several clients")
	s.run(steps[0] + s.portFlag() + " --sandbox")
	s.fails("nomad-kubelet dev client cut client-4", "choose one of client-1, client-2, client-3")
	c, err := devcluster.Open(s.dir + "/.dev")
	must(t, err)
	s.env = append(s.env, "NOMAD_ADDR="+c.NomadAddress(), "NOMAD_TOKEN="+s.run("cat "+c.ManagementTokenFile()))
	status := func(client, want string) {
		t.Helper()
		s.await("nomad node status | grep "+client, " "+want+"$")
	}

	// Each client runs its pod in its own Docker, and has only the files of that pod.
	machines, namespaces := c.Machines(), map[string]bool{}
	for i, m := range machines {
		s.await("nomad node status", fmt.Sprintf("dc%d +%s ", i%2+1, m.Name))
		s.run(podOn(m.Name))
		for _, kind := range []string{"net", "mnt", "pid"} {
			id, err := os.Readlink(fmt.Sprintf("/proc/%d/ns/%s", c.PID(m.Nomad()), kind))
			must(t, err)
			namespaces[id] = true
		}
	}
	if len(namespaces) != 9 {
		t.Errorf("three clients have the namespaces %v, want nine", namespaces)
	}
	s.run("kubectl wait --for=condition=Ready pods --all --timeout=90s")
	addresses := map[string]string{}
	get := func(pod string) string { return "timeout 2 busybox wget -qO- http://" + addresses[pod] }
	for _, m := range machines {
		addresses[m.Name] = s.run("kubectl get pod " + m.Name + " -o jsonpath={.status.podIP}")
		s.await("kubectl logs "+m.Name+"; "+get(m.Name), "^"+m.Name+"\n"+m.Name+"$")
		s.await("docker -H "+m.DockerHost()+" ps --format '{{.Names}}' | grep -v nomad_init", "^"+m.Name+"-[0-9a-f-]+$")
		s.await("ls "+m.Path("/var/log/pods/"), "^default_"+m.Name+"_[0-9a-f-]+$")
	}
	s.run(`kubectl run sandbox --image=busybox:1.36 --overrides='{"spec": {"runtimeClassName": "nomad-sandbox"}}' ` +
		webServer)
	s.expose("client-1", "client-2", "sandbox")
	s.checkServices("sandbox", "client-2")
	s.run("kubectl delete pod sandbox --timeout=90s")
	s.checkServices("client-1", "client-2")

	// All three faults happen at once, because Nomad needs half a minute to notice them.
	containers := "docker -H " + machines[1].DockerHost() + " ps -q --filter name=client-2"
	running := s.run(containers)
	usedPID := s.run(fmt.Sprintf("nsenter --pid --target %d sh -c 'echo $$'", c.PID(machines[2].Name)))
	s.run("touch " + machines[0].Path("/run/before") + " " + machines[2].Path("/run/before"))
	s.run("nomad-kubelet dev client kill client-1; nomad-kubelet dev client stop client-3\n" + steps[1])
	for _, m := range machines {
		if out := s.run(get(m.Name) + " 2>&1 || echo exit $?"); out != "exit 124" && !strings.Contains(out, "No route") {
			t.Errorf("the pod on %s: got %q, want a timeout or no route", m.Name, out)
		}
		status(m.Name, "(down|disconnected)")
	}
	if c.Running(machines[0].Docker()) || c.Running(machines[2].Nomad()) || !c.Running(machines[1].Nomad()) {
		t.Error("only the client that is cut off must have processes")
	}
	s.run("nomad-kubelet dev client start client-1; nomad-kubelet dev client restart client-3\n" + steps[2])
	for _, m := range machines {
		status(m.Name, "ready")
	}
	s.run("! test -e " + machines[0].Path("/run/before") + " -o -e " + machines[2].Path("/run/before"))
	// Nomad kills the processes that have the IDs of its former plugins, so a reboot must not use these IDs again.
	s.run(fmt.Sprintf("awk '/^NSpid/ { exit $NF <= %s }' /proc/%d/status", usedPID, c.PID(machines[2].Docker())))
	s.await(containers+"; "+get("client-2"), "^"+running+"\nclient-2$")
	s.run("kubectl delete pod client-1 --timeout=90s\n" + podOn("client-1"))
	s.await("kubectl exec client-1 -- hostname", "^client-1$")
	s.checkServices("client-1", "client-2")
	s.checkServices("client-2", "client-1")
	s.checkAPI("client-1")

	s.run("nomad-kubelet dev down")
	s.await(fmt.Sprintf("! iptables-save | grep 'dport %d' && ls .dev", s.slot.Ports.APIServer), "^cache\nlogs$")
}
