package agent

import (
	"cmp"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/google/uuid"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// serveErrors responds with the most recent stderr output of a VM's qemu process.
func (a *Agent) serveErrors(w http.ResponseWriter, r *http.Request) {
	m := a.vmOf(r.URL.Query().Get(agentapi.ContainerParam))
	if m == nil {
		http.Error(w, errNoVM.Error(), http.StatusNotFound)
		return
	}
	prefix := filepath.Join(filepath.Dir(m.dir), "alloc", "logs", filepath.Base(m.dir)+".stderr.")
	text, err := podruns.Message(latestLog(prefix), true)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = io.WriteString(w, harmlessMessage.ReplaceAllString(text, "")) // fails if the client has disconnected
}

// kvmTestOutput returns the handler of [kvmtest.OutputPath]. allocations is their directory.
func kvmTestOutput(allocations string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		id, err := uuid.Parse(r.URL.Query().Get(kvmtest.AllocationParam))
		var text string
		if err == nil {
			text, err = podruns.Message(filepath.Join(allocations, id.String(), "alloc/logs", kvmtest.Task+".stderr.0"), true)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		_, _ = io.WriteString(w, rawImageWarning.ReplaceAllString(text, "")) // fails if the client has disconnected
	}
}

// rawImageWarning is about the disk of the test, whose format Nomad does not name.
var rawImageWarning = regexp.MustCompile(`(?s)WARNING: Image format was not specified.*?remove the restrictions\.\s*`)

// harmlessMessage matches the lines that qemu prints while it waits for the agent to connect to the socket
// vmspec.Start, and at each copy of a disk.
var harmlessMessage = regexp.MustCompile(
	`(?m)^.*(QEMU waiting for connection on: |If the actual block size of the target exceeds).*\n`)

// latestLog returns the path of a task's newest log file. Nomad names these files with the given prefix and an
// increasing number.
func latestLog(prefix string) string {
	files, _ := filepath.Glob(prefix + "*") // task names contain no glob characters
	if len(files) == 0 {
		return prefix + "0"
	}
	return slices.MaxFunc(files, func(a, b string) int { return cmp.Or(cmp.Compare(len(a), len(b)), cmp.Compare(a, b)) })
}
