package install

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/hcl1"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

const (
	agentProgram   = shipped.Agent
	runtimeProgram = shipped.Runtime
	// settingsFile has the prefix 00, so that the user's own files override it: Nomad reads its configuration files in
	// alphabetical order.
	settingsFile = "00-nomad-kubelet.hcl"
)

// dummyCNIConfig is the content of the CNI configuration file until the pod network is installed. A running Nomad
// client notices changes to a file, but does not notice a new file. So creating the file in advance avoids a later
// restart of Nomad.
const dummyCNIConfig = `{"cniVersion": "1.0.0", "name": "netbridge", "plugins": [{"type": "netbridge-is-not-running"}]}`

// Client installs and removes nomad-kubelet's files on a Nomad client.
type Client struct {
	// Source is the directory of the unpacked release.
	Source string
	// ProgramDir is where the agent and the runtime are installed.
	ProgramDir string
	// DockerConfig is Docker's daemon.json.
	DockerConfig string
	// NomadConfigDir is the directory with the configuration of the Nomad client.
	NomadConfigDir string
	// CNIConfigDir is the cni_config_dir of the Nomad client.
	CNIConfigDir string
	// EtcDir has the settings of the operating system.
	EtcDir string
	// VMKernel is the kernel of VM pods: a path, or vmpod.OwnKernel. If it is empty, the present setting stays.
	VMKernel string
}

func (c Client) networkFile() string { return filepath.Join(c.CNIConfigDir, "netbridge.conflist") }

// Setup returns the steps that install or upgrade the agent, the runtime and their settings.
func (c Client) Setup() (p ClientPlan, err error) {
	if !filepath.IsAbs(c.ProgramDir) {
		return p, fmt.Errorf("--program-dir: %q must be an absolute path", c.ProgramDir)
	}
	files, err := c.nomadFiles()
	if err != nil {
		return p, err
	}
	settings, warning, err := nomadSettings(files)
	if err != nil {
		return p, err
	}
	p.warnings = dockerWarnings(files)
	for _, name := range shipped.ForClient() {
		data, err := os.ReadFile(filepath.Join(c.Source, name))
		if name == shipped.Guest && errors.Is(err, fs.ErrNotExist) {
			continue // only VMs use it, and WriteWarnings reports it
		}
		if err != nil {
			return p, fmt.Errorf("%w: run the nomad-kubelet in the unpacked release", err)
		}
		p.writeFile(filepath.Join(c.ProgramDir, name), data, 0o755, "")
	}
	c.setUpSystem(&p)
	program := filepath.Join(c.ProgramDir, runtimeProgram)
	entries := map[string]any{runtimespec.Runtime: map[string]any{"path": program}, runtimespec.SandboxRuntime: nil}
	if runsc, _ := c.findRunsc(); runsc != "" { // WriteWarnings reports the error
		entries[runtimespec.SandboxRuntime] = gvisor.DockerRuntime(program, runsc)
	}
	if entries[vmpod.Runtime], err = c.vmPodRuntime(program); err != nil {
		return p, err
	}
	p.extend(reloadDocker, func(p *Plan) { err = c.setRuntimes(p, entries) })
	p.extend(restartNomad, func(p *Plan) {
		p.createFile(c.networkFile(), dummyCNIConfig, "It has no effect until you install the pod network.")
		p.writeFile(filepath.Join(c.NomadConfigDir, settingsFile), []byte(settings), 0o644,
			"It is a copy of deploy/nomad/client.hcl. The settings in your own files take precedence.\n"+
				"It enables raw_exec and Docker volumes: everybody who can submit jobs gets root on this machine.\n"+
				"All Docker jobs get NET_RAW and larger logs, and can add NET_ADMIN.\n"+
				"Nomad keeps their images and allocations longer.\n"+pauseImageNote(files)+warning)
	})
	return p, err
}

// peekAtDocker decodes Docker's configuration. It ignores errors: the file is optional, and setRuntimes reports one
// that is unreadable or invalid.
func (c Client) peekAtDocker(into any) {
	data, _ := textfile.Read(c.DockerConfig)
	_ = json.Unmarshal(data, into) // setRuntimes reports it
}

// WriteWarnings prints the problems of this machine that [Client.Setup] does not fix, if there are any.
func (c Client) WriteWarnings(w io.Writer) error {
	var docker hostcheck.Docker
	c.peekAtDocker(&docker)
	r := report.Report{Checks: append(hostcheck.Machine(os.DirFS("/"), docker), c.sandboxWarnings()...)}
	r.Add(hostcheck.VMPods(c.vmKernel(), c.Source)...)
	r.Add(hostcheck.KubeProxy(os.DirFS("/"))...)
	r.Add(hostcheck.Firewalld("this machine", hostcheck.NomadBridge)...)
	r.Add(hostcheck.GuestProgram(c.Source)...)
	if len(r.Checks) == 0 {
		return nil
	}
	fmt.Fprintln(w)
	return r.WriteText(w)
}

// qemuSettings are the keys of a client's metadata that give VMs further options of qemu.
var qemuSettings = []struct {
	key, without string
	options      []string
}{
	{vmdefinition.CPUMeta, "emulated VMs cannot boot RHEL 9 or later", []string{"-cpu"}},
	{vmdefinition.FirmwareMeta, "VMs have no UUID, and can go to sleep", []string{"-uuid", "-global"}},
	{vmdefinition.MachineMeta, "VMs get version 2 of the machine", vmdefinition.ThirdOptions},
}

// forbidden returns the options that a file of Nomad keeps from qemu. An empty list allows everything.
func forbidden(f nomadfiles.File, options []string) []string {
	return slices.DeleteFunc(slices.Clone(options), func(option string) bool {
		return !slices.ContainsFunc(f.Plugin("qemu").Find("args_allowlist"), func(list hcl1.Item) bool {
			return len(list.Values) > 0 && !allows(list.Key, list.Values, option)
		})
	})
}

// hasDockerOptions reports whether a file of Nomad has settings for Docker in their older form.
func hasDockerOptions(f nomadfiles.File) bool {
	return slices.ContainsFunc(f.Find("client", "options"), func(options hcl1.Item) bool {
		return slices.ContainsFunc(options.Items, func(o hcl1.Item) bool { return strings.HasPrefix(o.Key, "docker.") })
	})
}

// nomadFiles returns the files that Nomad reads besides our [settingsFile], in its order.
func (c Client) nomadFiles() (nomadfiles.Files, error) {
	if _, err := os.ReadDir(c.NomadConfigDir); err != nil {
		return nil, fmt.Errorf("%w: install Nomad on this machine, or set --nomad-config-dir", err)
	}
	ours := func(path string) bool { return filepath.Base(path) == settingsFile }
	return nomadfiles.Read(slices.DeleteFunc(nomadfiles.List(c.NomadConfigDir), ours))
}

// nomadSettings returns the content of our [settingsFile]. It looks for settings in Nomad's other files that conflict
// with it.
func nomadSettings(files nomadfiles.Files) (settings, warning string, err error) {
	settings = deploynomad.Client
	for _, f := range files {
		path := f.Path
		if hasDockerOptions(f) {
			return "", "", fmt.Errorf(`%s has "docker.*" options, which Nomad would ignore after this setup: `+
				`move them to a plugin "docker" block`, path)
		}
		for _, s := range qemuSettings {
			if lacks := strings.Join(forbidden(f, s.options), " and "); lacks != "" {
				settings = regexp.MustCompile(s.key+` = ".*"`).ReplaceAllString(settings, s.key+` = ""`)
				warning += "WARNING: The args_allowlist in " + path + " lacks " + lacks + ", so " + s.without + ".\n" +
					"To change that, add " + lacks + ", and run client-setup again.\n"
			}
		}
	}
	return settings, warning, nil
}

// Remove returns the steps that undo [Client.Setup].
func (c Client) Remove() (p ClientPlan, err error) {
	if err := c.checkUnused(); err != nil {
		return p, err
	}
	// The steps that are likely to fail come first. The package then stays installed, and must still be set up.
	if data, err := os.ReadFile(c.networkFile()); err == nil && string(data) != dummyCNIConfig {
		p.add("delete the devices and firewall rules of netbridge and kube-proxy", "", c.leaveNetwork)
	}
	if err := unmountSizedVolumes(&p.Plan); err != nil {
		return p, err
	}
	p.extend(reloadDocker, func(p *Plan) {
		err = c.setRuntimes(p, map[string]any{runtimespec.Runtime: nil, runtimespec.SandboxRuntime: nil, vmpod.Runtime: nil})
	})
	if err != nil {
		return p, err
	}
	p.extend(restartNomad, func(p *Plan) {
		p.deleteFile(filepath.Join(c.NomadConfigDir, settingsFile))
		p.deleteFile(c.networkFile())
	})
	inEtc := []string{hostcheck.ModulesFile, hostcheck.SysctlFile, hostcheck.ProcessIDsFile, swtpmProfileFile}
	for _, name := range inEtc {
		p.deleteFile(filepath.Join(c.EtcDir, name))
	}
	for _, name := range shipped.ForClient() {
		p.deleteFile(filepath.Join(c.ProgramDir, name))
	}
	return p, nil
}

// deleteFile adds a change that deletes a file, if it exists.
func (p *Plan) deleteFile(path string) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		p.add("delete "+path, "", func() error { return os.Remove(path) })
	}
}

func (c Client) leaveNetwork() error {
	// /nonexistent keeps `netbridge remove` from deleting the CNI configuration file. If this cleanup fails, the next
	// [Client.Remove] needs that file to know that it must try again.
	remove := exec.Command(filepath.Join(c.Source, netbridge), "remove", "--config=/dev/stdin")
	remove.Stdin = strings.NewReader("node: {kind: nomad}\nnomad: {disabled: true}\ncni: {configDir: /nonexistent}\n")
	if out, err := remove.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return deleteKubeProxyTables()
}

// DockerRuntime returns the steps that register a program as nomad-kubelet's runtime in Docker's configuration file. If
// program is "", they remove the runtime.
func DockerRuntime(file, program string) (p Plan, err error) {
	var entry any
	if program != "" {
		entry = map[string]any{"path": program}
	}
	err = Client{DockerConfig: file}.setRuntimes(&p, map[string]any{runtimespec.Runtime: entry})
	return p, err
}

// setRuntimes adds a step to p that registers runtimes in Docker's daemon.json. entries has their settings, by name.
// The step removes a runtime whose entry is nil. All other settings stay the same.
func (c Client) setRuntimes(p *Plan, entries map[string]any) error {
	settings, runtimes := map[string]json.RawMessage{}, map[string]any{}
	data, err := textfile.Read(c.DockerConfig)
	if len(bytes.TrimSpace(data)) > 0 {
		err = json.Unmarshal(data, &settings)
	}
	if old := settings["runtimes"]; err == nil && old != nil && string(old) != "null" {
		err = json.Unmarshal(old, &runtimes)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w: fix the file, or set --docker-config", c.DockerConfig, err)
	}
	var changed []string
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if !reflect.DeepEqual(runtimes[name], entries[name]) {
			changed = append(changed, name)
		}
		if runtimes[name] = entries[name]; entries[name] == nil {
			delete(runtimes, name)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	settings["runtimes"], _ = json.Marshal(runtimes) // all values were decoded from JSON
	data, _ = json.MarshalIndent(settings, "", "  ") // cannot fail, for the same reason
	p.writeFile(c.DockerConfig, append(data, '\n'), 0o644,
		"Only these runtimes change: "+strings.Join(changed, ", ")+".")
	return nil
}
