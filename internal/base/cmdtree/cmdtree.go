// Package cmdtree runs a program's tree of commands, so that all of them treat slips and signals alike.
package cmdtree

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// patience is how long a command gets to return after a signal, unless it [CleansUp].
const patience = time.Second

const annotationCleansUp = "cleans-up"

// CleansUp gives a command and its subcommands all the time that they need after the first signal. They must watch
// their context.
func CleansUp(cmd *cobra.Command) *cobra.Command {
	if cmd.Annotations == nil {
		cmd.Annotations = map[string]string{}
	}
	cmd.Annotations[annotationCleansUp] = "true"
	return cmd
}

// Patience returns how long the command of some arguments may run after the first signal.
func Patience(root *cobra.Command, args []string) time.Duration {
	cmd, _, _ := root.Find(args) // Execute reports the error
	for ; cmd != nil; cmd = cmd.Parent() {
		if cmd.Annotations[annotationCleansUp] != "" {
			return interrupt.Forever
		}
	}
	return patience
}

// Main is [Execute] for the program's own arguments. Ctrl-C and SIGTERM end the command.
func Main(root *cobra.Command, args []string) error {
	return Execute(interrupt.Catch(Patience(root, args)), root, args)
}

// Execute runs the command of some arguments. It prints neither the error nor the usage. An unknown subcommand is an
// error at each level.
func Execute(ctx context.Context, root *cobra.Command, args []string) error {
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SetArgs(append([]string{}, args...)) // with nil, cobra takes those of the program
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	checkArgs(root)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if unknown := unknownCommand(cmd, cmd.Flags().Args()); unknown != nil { // the flag is that of the intended one
			return unknown
		}
		return slip(cmd, err)
	})
	// cobra answers all arguments of a command that only has subcommands with its help.
	var unknown error
	help := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if unknown = unknownCommand(cmd, cmd.Flags().Args()); unknown == nil {
			help(cmd, args)
		}
	})
	if err := root.ExecuteContext(ctx); err != nil {
		return err
	}
	return unknown
}

// libraryFiles are the flags whose files client-go reads, as kubectl does.
var libraryFiles = []string{"kubeconfig", "certificate-authority", "client-certificate", "client-key"}

func checkArgs(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		checkArgs(sub)
	}
	own := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if cmd.HasSubCommands() {
			return unknownCommand(cmd, args)
		} else if cmd.Name() == "help" {
			topic, rest, _ := cmd.Root().Find(args) // it has no error, because each command has Args
			return unknownCommand(topic, rest)
		} else if own != nil {
			if err := own(cmd, args); err != nil {
				return slip(cmd, err)
			}
		}
		for _, name := range libraryFiles {
			if flag := cmd.Flag(name); flag != nil {
				if err := textfile.CheckSize(flag.Value.String()); err != nil {
					return fmt.Errorf("--%s: %w", name, err)
				}
			}
		}
		return nil
	}
}

// unknownCommand returns an error if a command with subcommands has got an argument.
func unknownCommand(cmd *cobra.Command, args []string) error {
	if !cmd.HasSubCommands() || len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	cmd.SuggestionsMinimumDistance = 2
	if similar := cmd.SuggestionsFor(args[0]); len(similar) > 0 && args[0] != "" {
		return fmt.Errorf("%w: did you mean %s?", err, strings.Join(similar, " or "))
	}
	return slip(cmd, err)
}

func slip(cmd *cobra.Command, err error) error {
	return fmt.Errorf("%w: see %s --help", err, cmd.CommandPath())
}
