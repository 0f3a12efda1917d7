package vm

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The files with the container's environment and command.
const (
	// environFile has the complete environment in the format of /proc/PID/environ.
	environFile = "environ"
	// envFile has the environment in a format for shells and systemd's EnvironmentFile=. It omits variables that a
	// shell cannot set.
	envFile = "env"
	// commandFile is a shell script that runs the command.
	commandFile = "command"
)

// shellName matches the variable names that shells support.
var shellName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// readOnlyVariables are the variables that our shell scripts must not assign. The guest's sh can be bash, where they
// are read-only. An assignment would end the script.
var readOnlyVariables = []string{"UID", "EUID", "PPID", "BASHOPTS", "SHELLOPTS", "BASH_VERSINFO"}

// programFiles returns the files that a guest needs to run the container's command.
func programFiles(p *agentapi.Process) []agentapi.Entry {
	var environ, env, command strings.Builder
	command.WriteString("#message " + oneLine(p.Message) + "\nexport HOME=/root\n")
	unsupported := "" // variables that the shell cannot set; env(1) sets them
	for _, v := range p.Env {
		value := string(v.Value)
		environ.WriteString(v.Name + "=" + value + "\x00")
		if shellName.MatchString(v.Name) && !slices.Contains(readOnlyVariables, v.Name) {
			env.WriteString(v.Name + "=" + envQuote(value) + "\n")
			command.WriteString("export " + v.Name + "=" + shellQuote(value) + "\n")
		} else {
			unsupported += " " + shellQuote(v.Name+"="+value)
		}
	}
	out := []agentapi.Entry{
		{File: environFile, Data: []byte(environ.String()), Mode: 0o400},
		{File: envFile, Data: []byte(env.String()), Mode: 0o400},
	}
	if len(p.Words) == 0 {
		return out
	}
	if p.Dir != "" {
		dir := shellQuote(p.Dir)
		command.WriteString("mkdir -p " + dir + " && cd " + dir + orStartError(p, "cannot use workingDir %q", p.Dir))
	}
	if program := string(p.Words[0]); strings.Contains(program, "/") {
		file := shellQuote(program)
		command.WriteString("[ -f " + file + " ] && [ -x " + file + " ]" +
			orStartError(p, "exec: %q: no such executable file", program))
	} else {
		command.WriteString("command -v " + shellQuote(program) + " >/dev/null" +
			orStartError(p, "exec: %q: executable file not found in $PATH", program))
	}
	command.WriteString("exec")
	if unsupported != "" {
		command.WriteString(" env" + unsupported)
	}
	for _, w := range p.Words {
		command.WriteString(" " + shellQuote(string(w)))
	}
	command.WriteString("\n")
	return append(out, agentapi.Entry{File: commandFile, Data: []byte(command.String()), Mode: 0o500})
}

// orStartError returns the end of a line of shell script. If the line fails, the script ends like a container that
// cannot start.
func orStartError(p *agentapi.Process, format string, args ...any) string {
	message := runtimespec.StartError + fmt.Sprintf(format, args...)
	return fmt.Sprintf(" || { printf %%s %s >%s; exit %d; }\n",
		shellQuote(message), shellQuote(oneLine(p.Message)), runtimespec.StartErrorCode)
}

func oneLine(s string) string { return strings.ReplaceAll(s, "\n", "") }

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// envQuote quotes a value for both shells and systemd (src/basic/env-file.c, SHELL_NEED_ESCAPE).
func envQuote(s string) string {
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`, "`", "\\`", `$`, `\$`).Replace(s) + `"`
}

// environ returns the environment for `kubectl exec` and other guest commands. The variables are in a file inside the
// given tar archive. If the pod has no variables, the result is nil, and commands inherit the environment of the
// guest program or the guest agent.
func environ(archivePath string) ([]string, error) {
	f, err := os.Open(archivePath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := tar.NewReader(f)
	for {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		if h.Name != environFile {
			continue
		}
		data, err := io.ReadAll(r)
		if err != nil || len(data) == 0 {
			return nil, err
		}
		return withDefaults(strings.Split(string(bytes.TrimSuffix(data, []byte{0})), "\x00")), nil
	}
}

// defaultEnv lists the variables that a container runtime would add to a process. qemu's guest agent does not add them,
// so withDefaults does.
var defaultEnv = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME=/root"}

func withDefaults(env []string) []string {
	out := env
	for _, d := range defaultEnv {
		name, _, _ := strings.Cut(d, "=")
		if !slices.ContainsFunc(env, func(v string) bool { return strings.HasPrefix(v, name+"=") }) {
			out = append(out, d)
		}
	}
	return out
}
