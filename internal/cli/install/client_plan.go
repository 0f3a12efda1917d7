package install

import (
	"fmt"
	"io"
	"os"
	"strings"
)

// ClientPlan is a [Plan] for a Nomad client. It only changes files, and restarts nothing.
type ClientPlan struct {
	Plan
	// Commands make the changes take effect. The user runs them afterwards.
	Commands []string
	// warnings are about the user's own files, which the plan does not change.
	warnings []string
}

const reloadDocker, restartNomad = "systemctl reload docker", "systemctl restart nomad"

// extend adds the steps of build. If there are any, the user must run the command afterwards. It can be empty.
func (p *ClientPlan) extend(command string, build func(*Plan)) {
	before := len(p.Plan)
	if build(&p.Plan); len(p.Plan) > before && command != "" {
		p.Commands = append(p.Commands, command)
	}
}

// Run is [Plan.Run], and then prints the commands. It prints them after an error, too, because the next plan lacks the
// steps that have succeeded.
func (p ClientPlan) Run(w io.Writer, apply bool) error {
	err := p.Plan.Run(w, apply)
	if len(p.Commands) > 0 {
		fmt.Fprintf(w, "\nNothing is restarted. After these changes, run as root:\n\n    %s\n\n"+
			"Leave out the command for a service that does not run.\n", strings.Join(p.Commands, "\n    "))
	}
	for _, warning := range p.warnings {
		fmt.Fprintf(w, "\nWARNING: %s\n", warning)
	}
	return err
}

// unlessKernelHas returns a command, or "" if a file below /proc/sys already has the value that the command sets.
func unlessKernelHas(file, value, command string) string {
	if now, _ := os.ReadFile("/proc/sys/" + file); strings.TrimSpace(string(now)) == value {
		return ""
	}
	return command
}
