package volume

import (
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) importCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "import CLAIM [FILE]",
		Short: "Fill a claim from a tar archive",
		Long: `Fill a claim from a tar archive, which is a file or standard input.

The claim must exist, and no pod may use it. A new claim gets its volume now.
The claim changes only when the whole archive is unpacked and checked.`,
		Example: `  kubectl nomad volume import -n shop data-db-0 db.tar
  gunzip < uploads.tar.gz | kubectl nomad volume import uploads --overwrite`,
		Args: cobra.RangeArgs(1, 2),
		RunE: c.upload,
	}
	cmd.Flags().BoolVar(&c.Overwrite, "overwrite", false, "delete all files that the claim has")
	cmd.Flags().StringVar(&c.To, "to", "", "name or ID of the Nomad client for a claim that has no volume yet")
	return cmd
}

func (c *call) upload(cmd *cobra.Command, args []string) error {
	c.Claims = args[:1]
	in := cmd.InOrStdin()
	if file := fileArgument(args); file != "" {
		f, err := os.Open(file)
		if err != nil {
			return err
		}
		defer f.Close()
		if info, err := f.Stat(); err == nil {
			c.display.total = info.Size()
			if format, _ := diskformat.Of(f, info.Size()); format == diskformat.Qcow2 || format.Foreign() {
				return fmt.Errorf("%s is %s, and no tar archive: use kubectl nomad vm create NAME --disk-file %[1]s", file, format)
			}
		}
		in = f
	} else if isTerminal(in) {
		return errors.New("standard input is a terminal: name a file, or use a pipe")
	}
	result, err := c.run(cmd, func(m volumeapi.Message) error {
		if m.Ready {
			go func() {
				_, err := io.Copy(c.conn, in)
				_ = c.conn.Finish(volumeapi.Result{}, err) // the leader answers with the error, or run sees the loss
			}()
		}
		return nil
	})
	if err == nil {
		c.display.summary("Imported", result)
	}
	return err
}
