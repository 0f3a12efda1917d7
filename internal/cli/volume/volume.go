// Package volume is the command `nomad-kubelet volume`. It sends a request to the leader, which does the work.
package volume

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// Command returns the command with its subcommands.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "volume",
		Short: "List, move, back up and restore the claims on Nomad clients",
		Long: `List, move, back up and restore the claims on Nomad clients.

The commands need only the API server, and no Nomad token. Each needs its own
permission on the claim, which the roles admin and edit lack. See
docs/storage/volume-command.md.`,
	}
	c := &call{rules: clientcmd.NewDefaultClientConfigLoadingRules()}
	flags := cmd.PersistentFlags()
	flags.StringVar(&c.rules.ExplicitPath, "kubeconfig", "", "kubeconfig of the cluster, as for kubectl")
	flags.StringVar(&c.overrides.CurrentContext, "context", "", "context in the kubeconfig")
	flags.StringVarP(&c.overrides.Context.Namespace, "namespace", "n", "", "namespace of the claim, as for kubectl")
	flags.StringVar((*string)(&c.site), "site", "", "site of the claim, if the cluster uses several Nomads")
	cmd.AddCommand(c.listCommand(), c.moveCommand(), c.exportCommand(), c.importCommand())
	cmd.AddCommand(c.adoptCommand(), c.acceptDiskCommand())
	return cmd
}

// A call is one run of a subcommand.
type call struct {
	volumeapi.Request
	rules         *clientcmd.ClientConfigLoadingRules
	overrides     clientcmd.ConfigOverrides
	allNamespaces bool
	site          site.Name
	conn          *volumeapi.Conn
	display       display
}

// run sends the request, shows notes and progress, and passes each message to handle.
func (c *call) run(cmd *cobra.Command, handle func(volumeapi.Message) error) (volumeapi.Result, error) {
	c.Verb = volumeapi.Verb(cmd.Name())
	c.display.open(cmd.ErrOrStderr())
	defer c.display.clear()
	err := c.connect(cmd)
	if err == nil {
		defer c.conn.Close()
		err = c.conn.Send(volumeapi.Message{Request: &c.Request})
	}
	for err == nil {
		var m volumeapi.Message
		if m, err = c.conn.Next(); err != nil {
			break
		}
		c.display.show(m)
		if err = handle(m); err == nil && m.Done != nil {
			return *m.Done, nil
		}
	}
	if cmd.Context().Err() != nil {
		err = errors.New("interrupted: run the same command again")
	} else if errors.Is(err, volumeapi.ErrLost) {
		err = fmt.Errorf("%w: run the same command again", err)
	}
	return volumeapi.Result{}, printable.Error(err) // it can name the files of a claim
}

func (c *call) connect(cmd *cobra.Command) error {
	kubeconfig := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(c.rules, &c.overrides)
	config, err := kubeconfig.ClientConfig()
	if err == nil && !c.allNamespaces {
		c.Namespace, _, err = kubeconfig.Namespace()
	}
	if err != nil {
		return fmt.Errorf("find the API server: %w: set KUBECONFIG or --kubeconfig", err)
	}
	conn, err := dial(cmd.Context(), config, c.site)
	if err == nil {
		c.conn = volumeapi.NewConn(cmd.Context(), conn, "")
	}
	return err
}
