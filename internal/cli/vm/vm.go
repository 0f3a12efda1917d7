// Package vm is the command `nomad-kubelet vm`. A VM is a StatefulSet with a claim, or a pod. The command is only a
// client of the API server, with the user's rights in one namespace.
package vm

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/exec"
)

// Command returns the command with its subcommands.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "vm",
		Short: "Create and use virtual machines",
		Long: `Create and use virtual machines.

A VM is a StatefulSet with a claim. The commands also work on those that you
have written by hand. They need the role edit in the namespace. See
docs/vms/command.md.`,
	}
	f := &flags{rules: clientcmd.NewDefaultClientConfigLoadingRules(), set: cmd.PersistentFlags()}
	f.set.StringVar(&f.rules.ExplicitPath, "kubeconfig", "", "kubeconfig of the cluster, as for kubectl")
	names := clientcmd.RecommendedConfigOverrideFlags("")
	names.ClusterOverrideFlags.APIServer.ShortName = "s"
	clientcmd.BindOverrideFlags(&f.overrides, f.set, names)
	f.set.VisitAll(func(flag *pflag.Flag) { // as kubectl does, leave the rare ones out of each help
		flag.Hidden = flag.Name != "kubeconfig" && flag.Name != "context" && flag.Name != "namespace"
	})
	f.set.Lookup("context").Usage = "context in the kubeconfig"
	f.set.Lookup("namespace").Usage = "namespace of the VM, as for kubectl"
	cmd.AddCommand(createCommand(f), imagesCommand(f), listCommand(f), resizeCommand(f), deleteCommand(f), cloneCommand(f))
	cmd.AddCommand(powerCommands(f)...)
	cmd.AddCommand(execCommand(f), consoleCommand(f), sshCommand(f), vncCommand(f))
	cmd.AddCommand(snapshotCommand(f), snapshotsCommand(f), restoreCommand(f), deleteSnapshotCommand(f))
	return cmd
}

// ExitCode returns that of a program in the guest, or of ssh, if it is the cause of an error. It has said why itself.
func ExitCode(err error) (code int, ok bool) {
	exit, ok := err.(exec.CodeExitError) // other commands wrap such an error, and explain it
	return exit.Code, ok
}

// flags are those of kubectl that choose the cluster and the user.
type flags struct {
	rules     *clientcmd.ClientConfigLoadingRules
	overrides clientcmd.ConfigOverrides
	set       *pflag.FlagSet
}

func (f *flags) kubeconfig() clientcmd.ClientConfig {
	return clientcmd.NewNonInteractiveDeferredLoadingClientConfig(f.rules, &f.overrides)
}

// A session is one run of a subcommand.
type session struct {
	*flags
	kube      kubernetes.Interface
	config    *rest.Config
	namespace string
	in        io.Reader
	out       io.Writer
	// show is for standard error.
	show *display
}

func (f *flags) connect(cmd *cobra.Command) (s *session, err error) {
	s = &session{flags: f, in: cmd.InOrStdin(), out: cmd.OutOrStdout(), show: newDisplay(cmd.ErrOrStderr())}
	if s.config, err = f.kubeconfig().ClientConfig(); err == nil {
		s.namespace, _, err = f.kubeconfig().Namespace()
	}
	if err != nil {
		return nil, fmt.Errorf("find the API server: %w: set KUBECONFIG or --kubeconfig", err)
	}
	s.config.QPS, s.config.Burst = 50, 100
	s.config.WarningHandler = rest.NewWarningWriter(cmd.ErrOrStderr(), rest.WarningWriterOptions{Deduplicate: true})
	s.kube, err = kubernetes.NewForConfig(s.config)
	return s, err
}

// A verb is the body of a subcommand.
type verb func(ctx context.Context, s *session, args []string) error

// command completes a subcommand. If its first argument is NAME, the shell completes that.
func (f *flags) command(cmd *cobra.Command, run verb) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		s, err := f.connect(cmd)
		if err != nil {
			return err
		}
		defer s.show.clear()
		return run(cmd.Context(), s, args)
	}
	if cmd.ValidArgsFunction == nil {
		cmd.ValidArgsFunction = f.complete
	}
	return cmd
}

// waiting is [flags.command] with --timeout.
func (f *flags) waiting(cmd *cobra.Command, run verb) *cobra.Command {
	limit := cmd.Flags().Duration("timeout", usualTimeout, "how long to wait for the result; 0 means no limit")
	return f.command(cmd, func(ctx context.Context, s *session, args []string) error {
		ctx, cancel := withTimeout(ctx, *limit)
		defer cancel()
		return run(ctx, s, args)
	})
}

const usualTimeout = 30 * time.Minute

func withTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	if limit <= 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, limit, fmt.Errorf("--timeout of %s has passed", limit))
}

func (f *flags) complete(cmd *cobra.Command, args []string, prefix string) (names []string, _ cobra.ShellCompDirective) {
	s, err := f.connect(cmd)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	all, _ := s.inventory(cmd.Context(), s.namespace) // the shell has no place for an error
	for _, m := range all.machines() {
		switch {
		case len(args) == 0 && strings.HasPrefix(m.name, prefix):
			names = append(names, m.name)
		case len(args) == 1 && m.name == args[0] && (cmd.Name() == "restore" || cmd.Name() == "delete-snapshot"):
			for _, snapshot := range all.snapshotsOf(m) {
				names = append(names, snapshot.Name)
			}
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

// given returns the user's flags for the cluster, as arguments.
func (f *flags) given() (args []string) {
	f.set.VisitAll(func(flag *pflag.Flag) {
		values := []string{flag.Value.String()}
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		for _, value := range values {
			if flag.Changed {
				args = append(args, "--"+flag.Name+"="+value)
			}
		}
	})
	return args
}

// hint returns a command line for a message.
func (f *flags) hint(args ...string) string {
	for _, name := range []string{"namespace", "context", "kubeconfig"} {
		if flag := f.set.Lookup(name); flag.Changed {
			args = append(args, strings.Replace("--"+name, "--namespace", "-n", 1), flag.Value.String())
		}
	}
	return "kubectl nomad vm " + shellLine(args)
}

// shellLine quotes words for a POSIX shell.
func shellLine(words []string) string {
	var quoted []string
	for _, w := range words {
		if w == "" || strings.ContainsFunc(w, func(r rune) bool {
			return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-_./:=@,", r))
		}) {
			w = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
		quoted = append(quoted, w)
	}
	return strings.Join(quoted, " ")
}
