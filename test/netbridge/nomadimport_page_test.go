package netbridge

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// relayJob gets the blocks of the page. It is a second instance of prices, which repeats the answer of the first.
const relayJob = `job "relay" {
  group "g" {
    BLOCKS
    task "t" {
      driver = "docker"
      config {
        image = "busybox:1.36"
        args = ["sh", "-c", <<-EOT
          until answer=$(wget -qO- prices.shop); do sleep 1; done
          echo relayed $answer >/tmp/index.html
          exec httpd -f -p 8080 -h /tmp
        EOT
        ]
      }
      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}`

// followImportPage follows docs/network/nomad-services.md on the demo. It then stops the demo's controller, because a
// cluster has room for one importer.
func followImportPage(t *testing.T, c *devcluster.Cluster) {
	defer func() { harness.Must(t, c.Stop(t.Context(), devcluster.NetController)) }()
	block := func(heading string) string {
		lines := strings.Join(harness.Commands(t, "network/nomad-services.md", heading), "\n")
		return regexp.MustCompile(`(?m)^ {4}`).ReplaceAllString(lines, "")
	}
	try := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		cmd.Env = append(c.UserEnv(), "PATH="+harness.Bin+":"+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	run := func(script string) {
		t.Helper()
		if out, err := try(script); err != nil {
			t.Fatalf("%s\n%v\n%s", script, err, out)
		}
	}
	job, visit, _ := strings.Cut(block("Try it on the demo"), "\nEND\n")
	run(job + "\nEND")
	defer run("nomad job stop -detach prices; kubectl delete namespace shop --wait=false")
	run("kubectl apply -f - <<END\n" + block("Import a service") + "\nEND")
	const mode = `mode = "cni/netbridge"`
	blocks := strings.Replace(block("Jobs in the pod network"), mode, mode+"\n"+block("Call a Service from a job"), 1)
	run("nomad job run -detach - <<'END'\n" + strings.Replace(relayJob, "BLOCKS", blocks, 1) + "\nEND")
	defer run("nomad job stop -detach relay")

	last := strings.LastIndex(visit, "\n")
	run(visit[:last])
	harness.Expect(t, time.Minute, try, strings.Replace(visit[last:], "--follow", "", 1), "relayed 42 euros")
}
