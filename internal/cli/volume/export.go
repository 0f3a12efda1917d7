package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

func (c *call) exportCommand() *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "export (CLAIM [FILE] | --dir DIRECTORY CLAIM...)",
		Short: "Write the files of a claim as a tar archive",
		Long: `Write the files of a claim as a tar archive, to a new file or to standard output.

No pod may write to the claim meanwhile, and new ones wait. With --live, pods
keep writing, and the archive has files from different moments.

A VM can keep running. Its claims that you name together are copied as they
are at one moment. With --dir, each claim becomes the file CLAIM.tar.`,
		Example: `  kubectl nomad volume export -n shop data-db-0 db.tar
  kubectl nomad volume export uploads --live | gzip > uploads.tar.gz
  kubectl nomad volume export --dir backup root-vm-0 data-vm-0`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if dir != "" {
				return c.exportAll(cmd, dir, args)
			} else if len(args) > 2 {
				return errors.New("several claims need --dir")
			}
			return c.export(cmd, args)
		},
	}
	cmd.Flags().BoolVar(&c.Live, "live", false, "run beside pods that write; not for databases")
	cmd.Flags().StringVar(&dir, "dir", "", "directory for an archive of each claim; it is created if it is missing")
	return cmd
}

// compressed has the extensions of compressed archives.
var compressed = []string{".gz", ".tgz", ".bz2", ".xz", ".zst", ".zip"}

// fileArgument returns the file after the claim, or "" for the standard stream.
func fileArgument(args []string) string {
	if len(args) < 2 || args[1] == "-" {
		return ""
	}
	return args[1]
}

func (c *call) export(cmd *cobra.Command, args []string) (err error) {
	c.Claims = args[:1]
	var result volumeapi.Result
	download := func(out io.Writer) (err error) {
		result, err = c.run(cmd, func(m volumeapi.Message) (err error) {
			if len(m.Data) > 0 {
				_, err = out.Write(m.Data)
			}
			return err
		})
		return err
	}
	switch file := fileArgument(args); {
	case file != "":
		if ext := strings.ToLower(filepath.Ext(file)); slices.Contains(compressed, ext) {
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: the archive is not compressed, although its name ends in %s. "+
				"To compress it, name no file, and use a pipe.\n", ext)
		}
		err = createWhole(file, download)
	case isTerminal(cmd.OutOrStdout()):
		err = errors.New("standard output is a terminal: name a file, or use a pipe")
	default:
		err = download(cmd.OutOrStdout())
	}
	if err == nil {
		c.display.summary("Exported", result)
	}
	return err
}

// exportAll writes the archives of several claims. They get their names only when all are complete.
func (c *call) exportAll(cmd *cobra.Command, dir string, claims []string) error {
	c.Claims = claims
	var paths []string
	for _, claim := range claims {
		if len(validation.IsDNS1123Subdomain(claim)) > 0 {
			return fmt.Errorf("%q is not the name of a claim: with --dir, all arguments are claims", claim)
		}
		paths = append(paths, filepath.Join(dir, claim+".tar"))
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	var result volumeapi.Result
	err := createAll(paths, func(files []*os.File) (err error) {
		current := 0
		result, err = c.run(cmd, func(m volumeapi.Message) (err error) {
			if m.Archive != "" {
				if current = slices.Index(claims, m.Archive); current < 0 {
					return fmt.Errorf("nomad-kubelet has sent claim %q", m.Archive)
				}
			} else if len(m.Data) > 0 {
				_, err = files[current].Write(m.Data)
			}
			return err
		})
		return err
	})
	if err == nil {
		c.display.summary("Exported", result)
	}
	return err
}

// createWhole creates a private file, which gets its name only when it is complete.
func createWhole(path string, fill func(io.Writer) error) error {
	return createAll([]string{path}, func(files []*os.File) error { return fill(files[0]) })
}

// createAll is [createWhole] for files of one directory.
func createAll(paths []string, fill func([]*os.File) error) error {
	var files []*os.File
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			return fmt.Errorf("%s exists: delete it, or choose another name", path)
		}
		f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".partial-*")
		if err != nil {
			return err
		}
		defer func() { _, _ = f.Close(), os.Remove(f.Name()) }() // has no effect after the rename
		files = append(files, f)
	}
	err := fill(files)
	for _, f := range files {
		if err == nil {
			err = cmp.Or(f.Sync(), f.Close())
		}
	}
	for i, f := range files {
		if err == nil {
			err = os.Rename(f.Name(), paths[i])
		}
	}
	if err != nil {
		return err
	}
	if err := syncDir(filepath.Dir(paths[0])); err != nil {
		return fmt.Errorf("%s may not survive a power cut: %w", strings.Join(paths, ", "), err)
	}
	return nil
}

// syncDir is a variable for a test.
var syncDir = func(path string) error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	return fsync.Path(path)
}
