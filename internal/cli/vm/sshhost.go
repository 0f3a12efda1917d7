package vm

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/sys/atomicwriter"
	"golang.org/x/crypto/ssh"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/clientcmd"
)

// A host is a VM as ssh knows it, with our files about it on the user's machine.
type host struct {
	// short is NAME.NAMESPACE.vm, which another cluster can have, too. unique also identifies the cluster.
	short, unique string
	// dir is ~/.kube/nomad-kubelet.
	dir string
	// file has the host keys. Its first line begins with the UID of their owner. Another comment has the accounts.
	file string
	// disk owns the host keys. So a new VM of the same name starts anew, whereas another key of the same VM is refused.
	disk types.UID
	// pod owns the accounts, which a restore can change.
	pod  types.UID
	show *display
	// asked is true if this command has already asked the guest.
	asked bool
}

func (s *session) hostsOf(m *machine) *host {
	h := newHost(filepath.Join(clientcmd.RecommendedConfigDir, "nomad-kubelet"), s.config.Host, m)
	h.show = s.show
	return h
}

func newHost(dir, server string, m *machine) *host {
	h := &host{short: m.name + "." + m.namespace + ".vm", dir: dir}
	h.file = filepath.Join(dir, "known_hosts", fmt.Sprintf("%.6x", sha256.Sum256([]byte(server))), h.short)
	if m.pod != nil {
		h.pod = m.pod.UID
	}
	if h.disk = h.pod; m.root() != nil {
		h.disk = m.root().UID
	}
	return h
}

// setUnique needs both, because kubeconfigs share names of contexts, and a proxy can serve clusters at one address.
func (h *host) setUnique(server, context string) {
	h.unique = fmt.Sprintf("%s%.4x.vm", strings.TrimSuffix(h.short, "vm"), sha256.Sum256([]byte(server+" "+context)))
}

func writePrivate(file string, data []byte) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicwriter.WriteFile(file, data, 0o600)
}

// known reports whether the stored host keys are those of this VM.
func (h *host) known() bool {
	data, _ := os.ReadFile(h.file) // it is missing at first
	return strings.HasPrefix(string(data), "# "+string(h.disk)+" ")
}

func (h *host) learn(g guest, k knock) error {
	if err := g.verify(k); err != nil {
		return err
	}
	if len(g.hostKeys) == 0 {
		h.show.note("The guest does not tell its host key through exec. From now on, %s counts as that of %s.",
			ssh.FingerprintSHA256(k.hostKey), h.short)
		g.hostKeys = append(g.hostKeys, k.hostKey)
	}
	text := fmt.Sprintf("# %s \n", h.disk)
	for _, key := range g.hostKeys {
		text += h.short + " " + string(ssh.MarshalAuthorizedKey(key))
	}
	if err := writePrivate(h.file, []byte(text)); err != nil {
		return err
	}
	_, err := h.askAccounts(func() guest { return g })
	return err
}

// storedAccounts saves an exec at each login.
type storedAccounts struct {
	Pod      types.UID `json:"pod"`
	Accounts accounts  `json:"accounts"`
}

var accountsLine = regexp.MustCompile(`(?m)^# accounts (.*)\n`)

// accounts returns the guest's last answer, if any.
func (h *host) accounts() accounts {
	var stored storedAccounts
	data, _ := os.ReadFile(h.file) // without it, the guest is asked
	if line := accountsLine.FindSubmatch(data); line == nil || json.Unmarshal(line[1], &stored) != nil || stored.Pod != h.pod {
		return nil
	}
	return stored.Accounts
}

// askAccounts asks the guest at most once in a command.
func (h *host) askAccounts(ask func() guest) (accounts, error) {
	if h.asked {
		return h.accounts(), nil
	}
	h.asked = true
	all := ask().accounts
	return all, h.storeAccounts(all)
}

func (h *host) storeAccounts(all accounts) error {
	data, err := os.ReadFile(h.file)
	if err != nil {
		return err
	}
	line, _ := json.Marshal(storedAccounts{h.pod, all}) // it has only strings and booleans
	return writePrivate(h.file, fmt.Appendf(accountsLine.ReplaceAll(data, nil), "# accounts %s\n", line))
}

// fileOf returns the IdentityFile of an identity. With a public key, ssh picks that one from the agent.
func (h *host) fileOf(id identity) (string, error) {
	if id.file != "" {
		return id.file, nil
	}
	file := filepath.Join(h.dir, "agent_keys", fmt.Sprintf("%.8x.pub", sha256.Sum256(id.key.Marshal())))
	return file, writePrivate(file, ssh.MarshalAuthorizedKey(id.key))
}

// settings returns the lines of ssh_config that lead to the VM, for the ssh of an operating system.
func (h *host) settings(proxy []string, goos string) []string {
	return []string{
		"ProxyCommand " + proxyLine(proxy, goos) + " --alias=%h", "ProxyUseFdpass no", "CanonicalizeHostname no",
		"HostKeyAlias " + h.short, "UserKnownHostsFile " + configPath(h.file),
		"StrictHostKeyChecking yes", "UpdateHostKeys no",
	}
}

// entriesDir has a file for each unique name that shares the short one, and has got an entry.
func (h *host) entriesDir() string { return filepath.Join(h.dir, "entries", h.short) }

// namesakes returns the unique names of the entries for other clusters.
func (h *host) namesakes() (names []string) {
	files, _ := os.ReadDir(h.entriesDir()) // it is missing at first
	for _, file := range files {
		names = append(names, file.Name())
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == h.unique })
}

// writeEntry writes a block of ssh_config. ssh takes the first block for a name, so only one gets the short name.
func (h *host) writeEntry(out io.Writer, settings []string) error {
	names := h.short + " " + h.unique
	if len(h.namesakes()) > 0 {
		names = h.unique
		h.show.note("%s also names a VM of another context, and so no longer works. This VM is %s.", h.short, h.unique)
	}
	if err := writePrivate(filepath.Join(h.entriesDir(), h.unique), nil); err != nil {
		return err
	}
	_, err := fmt.Fprintf(out, "\n# Keep this entry above Host *, because the first value of a setting counts.\nHost %s\n  %s\n",
		names, strings.Join(settings, "\n  "))
	return err
}

// checkAlias refuses the short name if it means VMs of several clusters. An entry without --alias has only that name.
func (h *host) checkAlias(alias string) error {
	if others := h.namesakes(); len(others) > 0 && (alias == "" || strings.HasPrefix(alias, h.short)) {
		return fmt.Errorf("%s names VMs of several contexts: use %s for this one, or %s. vm ssh --config prints their entries. "+
			"If you have removed the other entries, delete their files in %s",
			h.short, h.unique, strings.Join(others, " or "), h.entriesDir())
	}
	return nil
}

var plainWord = regexp.MustCompile(`^[\w./:=@,-]+$`)

// configWord quotes an argument in ssh_config (argv_split in OpenSSH's misc.c).
func configWord(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(word) + `"`
}

func configPath(path string) string {
	return configWord(strings.ReplaceAll(filepath.ToSlash(path), "%", "%%"))
}

var (
	// specialInShell matches what a POSIX shell reads between double quotes.
	specialInShell = regexp.MustCompile("[$`\"\\\\]")
	// beforeQuote matches the backslashes that are special for a program on Windows.
	beforeQuote = regexp.MustCompile(`(\\*)"`)
	atEnd       = regexp.MustCompile(`\\+$`)
)

// proxyLine quotes a ProxyCommand. OpenSSH for Windows passes it to CreateProcess without a shell, and leaves it
// unchanged only if it begins with a double quote (build_commandline_string in contrib/win32/win32compat/misc.c).
func proxyLine(words []string, goos string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		switch {
		case goos == "windows" && (i == 0 || !plainWord.MatchString(word)):
			quoted[i] = `"` + atEnd.ReplaceAllString(beforeQuote.ReplaceAllString(word, `$1$1\"`), "$0$0") + `"`
		case !plainWord.MatchString(word):
			quoted[i] = `"` + specialInShell.ReplaceAllString(word, `\$0`) + `"`
		}
	}
	return strings.ReplaceAll(strings.Join(quoted, " "), "%", "%%")
}
