package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	kubeexec "k8s.io/client-go/util/exec"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// sshFlags are those of that verb.
type sshFlags struct {
	identities, options []string
	config, stdio       bool
	// alias is the name by which ssh has found the entry that runs --stdio.
	alias string
}

func sshCommand(f *flags) *cobra.Command {
	var o sshFlags
	cmd := f.command(&cobra.Command{
		Use: "ssh [USER@]NAME [-- COMMAND...]", Short: "Log in to a VM with your own ssh", Args: cobra.MinimumNArgs(1),
		Long: `Log in to a VM with your own ssh.

The connection goes through the API server. The host key is read from the
guest once, and checked from then on. With the entry of --config, scp, rsync
and editors reach the VM as NAME.NAMESPACE.vm. See docs/vms/ssh.md.`,
		Example: `  kubectl nomad vm ssh web -- uptime
  kubectl nomad vm ssh web --config >> ~/.ssh/vms   # with "Include vms" first in ~/.ssh/config
  scp notes.txt web.default.vm:`,
	}, o.run)
	cmd.Flags().StringArrayVarP(&o.identities, "identity", "i", nil, "private key, as for ssh")
	cmd.Flags().StringArrayVarP(&o.options, "option", "o", nil, "option of ssh, such as RequestTTY=yes")
	cmd.Flags().BoolVar(&o.config, "config", false, "print an entry for ssh's configuration")
	cmd.Flags().BoolVar(&o.stdio, "stdio", false, "be the ProxyCommand of that entry")
	cmd.Flags().StringVar(&o.alias, "alias", "", "for --stdio: the host name that ssh was given")
	cmd.Flag("alias").Hidden = true
	cmd.MarkFlagsMutuallyExclusive("config", "stdio")
	return cmd
}

func (o *sshFlags) run(ctx context.Context, s *session, args []string) error {
	user, name := "", args[0]
	if i := strings.LastIndexByte(name, '@'); i >= 0 {
		user, name = name[:i], name[i+1:]
	}
	m, err := s.findRunning(ctx, name)
	if err != nil {
		return err
	}
	h := s.hostsOf(m)
	h.setUnique(s.config.Host, s.contextName())
	if o.stdio {
		return o.proxy(ctx, s, m, h)
	} else if err := s.meet(ctx, m, h); err != nil {
		return err
	}
	proxy, err := o.proxyCommand(s, m)
	if err != nil {
		return err
	}
	keys := keysIn(m.pod.Annotations[translate.AnnotationVMSSHKeys])
	login, err := o.loginSettings(ctx, h, user, keys, func() guest { return s.guestOf(ctx, m.pod) })
	if err != nil {
		return err
	}
	settings := slices.Concat(o.options, h.settings(proxy, runtime.GOOS), login)
	if o.config {
		return h.writeEntry(s.out, settings)
	}
	cmd := sshProcess(ctx, h, settings, args[1:])
	cmd.Stdin, cmd.Stdout, cmd.Stderr = s.in, s.out, s.show.out
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ctx.Err() != nil {
		return context.Cause(ctx)
	} else if ok {
		if exit.ExitCode() == sshFailure {
			_ = h.storeAccounts(nil) // they may have changed. The error of ssh matters more
		}
		return kubeexec.CodeExitError{Err: err, Code: exit.ExitCode()}
	} else if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%w: install OpenSSH's client, or use %s", err, s.hint("exec", name))
	}
	return err
}

func (s *session) contextName() string {
	raw, _ := s.kubeconfig().RawConfig() // connect has read it
	return cmp.Or(s.overrides.CurrentContext, raw.CurrentContext)
}

// sshFailure is the exit code of ssh for its own errors.
const sshFailure = 255

func sshProcess(ctx context.Context, h *host, settings, command []string) *exec.Cmd {
	// A connection that the user's ControlMaster keeps may be that of another VM, or of another user of the cluster.
	settings = append(slices.Clip(settings), "ControlPath none")
	if len(command) > 0 {
		settings = append(settings, "RemoteCommand none")
	}
	cmd := exec.CommandContext(ctx, "ssh", slices.Concat(optionWords(settings), []string{"--", h.unique}, command)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // so that ssh restores the terminal
	cmd.WaitDelay = time.Second
	return cmd
}

func optionWords(settings []string) (words []string) {
	for _, setting := range settings {
		words = append(words, "-o", setting)
	}
	return words
}

// meet stores the host keys of a VM, unless they are known.
func (s *session) meet(ctx context.Context, m *machine, h *host) error {
	if h.known() {
		return nil
	}
	if t, err := s.dialSSH(ctx, m.pod); err == nil { // otherwise, the knock says why
		_ = t.Close()
	}
	k, err := s.knock(ctx, m.pod, "", nil)
	if err != nil {
		return fmt.Errorf("VM %s: %w. To look at it, run %s", m.name, err, s.hint("console", m.name))
	}
	g := s.guestOf(ctx, m.pod)
	if ctx.Err() != nil { // the guest may well have exec
		return context.Cause(ctx)
	}
	return h.learn(g, k)
}

// proxy is the body of --stdio.
func (o *sshFlags) proxy(ctx context.Context, s *session, m *machine, h *host) error {
	if err := h.checkAlias(o.alias); err != nil {
		return err
	} else if err := s.meet(ctx, m, h); err != nil {
		return err
	}
	t, err := s.dialSSH(ctx, m.pod)
	if err != nil {
		return err
	}
	return t.join(s.in, s.out)
}

// bootPatience is how long after its start a VM may lack an ssh server. A pod without a probe is ready before its boot.
const bootPatience = 2 * time.Minute

// dialSSH returns a connection on which the server has begun to speak.
func (s *session) dialSSH(ctx context.Context, pod *corev1.Pod) (*tunnel, error) {
	var started time.Time
	if all := pod.Status.ContainerStatuses; len(all) > 0 && all[0].State.Running != nil {
		started = all[0].State.Running.StartedAt.Time
	}
	for first := true; ; first = false {
		t, err := s.dial(ctx, pod, sshPort)
		if err != nil {
			return nil, err
		} else if err = t.await(); err == nil {
			return t, nil
		}
		if _ = t.Close(); time.Since(started) > bootPatience || !timeutil.Sleep(ctx, 250*time.Millisecond) {
			return nil, err
		} else if first {
			s.show.note("Waiting for the guest's ssh server.")
		}
	}
}

// proxyCommand returns the words that run --stdio for a VM.
func (o *sshFlags) proxyCommand(s *session, m *machine) ([]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	proxy := append([]string{filepath.ToSlash(self), "vm", "ssh", "--stdio", m.name}, s.given()...)
	set := func(flag, value string) {
		proxy = append(slices.DeleteFunc(proxy, func(word string) bool { return strings.HasPrefix(word, flag) }), flag+value)
	}
	set("--namespace=", m.namespace)
	set("--context=", s.contextName())
	if !o.config {
		return proxy, nil
	} else if s.overrides.AuthInfo.Token != "" || s.overrides.AuthInfo.Password != "" {
		return nil, errors.New("--config would print your credentials: put them into a kubeconfig")
	}
	// The entry must outlast the shell and its directory.
	if files := s.rules.GetLoadingPrecedence(); len(files) == 1 {
		file, _ := filepath.Abs(files[0]) // it was read
		set("--kubeconfig=", filepath.ToSlash(file))
	}
	return proxy, nil
}

var userOption = regexp.MustCompile(`^\s*(?i:user)[\s=]+"?([^\s"]+)`)

// loginSettings returns the lines of ssh_config with the account and its keys. user may be empty. keys are the VM's.
func (o *sshFlags) loginSettings(
	ctx context.Context, h *host, user string, keys []authorizedKey, ask func() guest,
) (lines []string, _ error) {
	for _, option := range slices.Backward(o.options) { // they come first, and the first one counts
		if found := userOption.FindStringSubmatch(option); found != nil {
			user = found[1]
		}
	}
	var own identities
	var files []string
	for _, name := range o.identities {
		file, _ := filepath.Abs(name) // ssh reports a missing file
		own, files = append(own, identitiesOf(file)...), append(files, file)
	}
	if len(files) == 0 {
		own = ownIdentities(ctx, h.unique, o.options)
	}
	choose := func(all accounts) (account, bool) {
		if user != "" {
			return all.named(user), len(files) > 0 || len(own.opening(all.named(user))) > 0
		}
		return all.choose(keys, own)
	}
	a, found := choose(h.accounts())
	if !found {
		all, err := h.askAccounts(ask)
		if err != nil {
			return nil, err
		} else if a, found = choose(all); !found && user == "" && len(keys) == 0 && len(all) == 1 {
			a = all[0]
		}
	}
	if user = cmp.Or(user, a.Name); user != "" {
		lines = append(lines, "User "+configWord(user))
	} else {
		h.show.note("No account with the VM's ssh key or yours was found. To choose one, use USER@NAME.")
	}
	if len(files) == 0 {
		for _, id := range own.opening(a) {
			file, err := h.fileOf(id)
			if err != nil {
				return nil, err
			}
			files = append(files, file)
		}
	}
	for _, file := range slices.Compact(files) {
		lines = append(lines, "IdentityFile "+configPath(file))
	}
	if len(files) > 0 { // sshd ends a connection after six wrong keys, and ssh would begin with all those of the agent
		lines = append(lines, "IdentitiesOnly yes", "PubkeyAuthentication yes",
			"PreferredAuthentications publickey,keyboard-interactive,password")
	}
	return lines, nil
}
