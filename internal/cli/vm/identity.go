package vm

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/crypto/ssh"
	"k8s.io/client-go/util/homedir"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// An identity is a key or a certificate that the user holds.
type identity struct {
	key ssh.PublicKey
	// file is for IdentityFile. It is empty for a key that only the agent has.
	file string
}

type identities []identity

// agentKeys returns the output of ssh-add -L. socket is as for IdentityAgent, or empty.
func agentKeys(ctx context.Context, socket string) string {
	cmd := exec.CommandContext(ctx, "ssh-add", "-L")
	if socket != "" && socket != "SSH_AUTH_SOCK" {
		cmd.Env = append(os.Environ(), "SSH_AUTH_SOCK="+expandPath(socket))
	}
	out, err := cmd.Output()
	if err != nil { // there is no agent, or it is empty
		return ""
	}
	return string(out)
}

// expandPath expands the home directory and the variables in a path of ssh_config.
func expandPath(path string) string {
	path = os.ExpandEnv(path)
	if first, rest, _ := strings.Cut(filepath.ToSlash(path), "/"); first == "~" || first == "%d" {
		return filepath.Join(homedir.HomeDir(), rest)
	}
	return path
}

// ownIdentities returns the keys in the user's configuration for a host, in ~/.ssh and in the agent.
func ownIdentities(ctx context.Context, host string, options []string) (all identities) {
	config, _ := exec.CommandContext(ctx, "ssh", append(optionWords(options), "-G", "--", host)...).Output() // the login says why
	var agent string
	for _, line := range splitLines(string(config)) {
		switch name, value, _ := strings.Cut(line, " "); name {
		case "identityfile":
			all = append(all, identitiesOf(expandPath(value))...)
		case "identityagent":
			agent = value
		}
	}
	dir := filepath.Join(homedir.HomeDir(), ".ssh")
	entries, _ := os.ReadDir(dir) // it is optional
	for _, entry := range entries {
		if name, ok := strings.CutSuffix(entry.Name(), ".pub"); ok {
			all = append(all, identitiesOf(filepath.Join(dir, name))...)
		}
	}
	for _, key := range keysIn(agentKeys(ctx, agent)) {
		all = append(all, identity{key: key.PublicKey})
	}
	return all
}

// identitiesOf returns what ssh offers for an IdentityFile: its key and its certificate.
func identitiesOf(file string) (all identities) {
	if !isFile(file) {
		return nil
	}
	for _, name := range []string{file, file + ".pub", file + "-cert.pub"} {
		text, _ := textfile.Read(name) // the last two are optional
		for _, key := range keysIn(string(text)) {
			all = append(all, identity{key.PublicKey, file})
		}
		signer, err := ssh.ParsePrivateKey(text)
		if locked, ok := errors.AsType[*ssh.PassphraseMissingError](err); ok && locked.PublicKey != nil {
			all = append(all, identity{locked.PublicKey, file})
		} else if err == nil {
			all = append(all, identity{signer.PublicKey(), file})
		}
	}
	return all
}

// opening returns the identities that open an account, each once. If one gives a shell, it omits those that do not.
func (all identities) opening(a account) (found identities) {
	for _, forced := range []bool{false, true} {
		for _, id := range all {
			same := func(other identity) bool { return sameKey(other.key, id.key) }
			if slices.Contains(a.Grants, grant{holderOf(id.key), forced}) && !slices.ContainsFunc(found, same) {
				found = append(found, id)
			}
		}
		if len(found) > 0 {
			break
		}
	}
	return found
}

func sameKey(a, b ssh.PublicKey) bool { return slices.Equal(a.Marshal(), b.Marshal()) }
