package vm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	isofile "github.com/diskfs/go-diskfs/backend/file"
	"github.com/diskfs/go-diskfs/filesystem/iso9660"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits/yamlsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const isoBlock = 2048

// A seedWriter builds the ISO disk from which cloud-init reads its configuration.
type seedWriter struct {
	disk, label string
	work        string // the directory with the files
	exists      bool   // the disk already exists, so Add and Commit do nothing
}

func newSeed(e agentapi.Entry) (Files, error) {
	s := &seedWriter{disk: e.Disk, label: e.Label}
	if _, err := os.Lstat(e.Disk); err == nil {
		s.exists = true
		return s, nil
	}
	var err error
	if s.work, err = os.MkdirTemp(filepath.Dir(e.Disk), tempPattern); err == nil {
		err = os.WriteFile(filepath.Join(s.work, "vendor-data"), guestBoot, 0o600)
	}
	return s, err
}

// Add implements [Files]. The file must have a name without a directory, and pass [validateCloudInit].
func (s *seedWriter) Add(e agentapi.Entry) error {
	if s.exists {
		return nil
	}
	if filepath.Base(e.File) != e.File {
		return fmt.Errorf("the path of file %q is outside of the disk", e.File)
	}
	if err := validateCloudInit(e.File, e.Data); err != nil {
		return fmt.Errorf("invalid cloud-init %s: %w", e.File, err)
	}
	return os.WriteFile(filepath.Join(s.work, e.File), e.Data, 0o600)
}

// Commit implements [Files].
func (s *seedWriter) Commit() (err error) {
	if s.exists {
		return nil
	}
	defer func() { err = errors.Join(err, s.Abandon()) }()
	// Create the ISO image outside s.work, because all files in s.work are copied into the image.
	temp := s.work + ".iso"
	defer os.Remove(temp) // has no effect after the rename
	f, err := os.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	iso, err := iso9660.Create(isofile.New(f, false), 0, 0, isoBlock, s.work)
	if err != nil {
		return fmt.Errorf("create the cloud-init disk: %w", err)
	}
	if err := iso.Finalize(iso9660.FinalizeOptions{RockRidge: true, Joliet: true, VolumeIdentifier: s.label}); err != nil {
		return fmt.Errorf("create the cloud-init disk: %w", err)
	}
	return os.Rename(temp, s.disk)
}

// Abandon implements [Files].
func (s *seedWriter) Abandon() error {
	if s.exists {
		return nil
	}
	return os.RemoveAll(s.work)
}

// userDataPrefixes are the first lines of the user-data formats that cloud-init supports besides #cloud-config
// (cloudinit/handlers/__init__.py, INCLUSION_TYPES_MAP).
var userDataPrefixes = []string{
	"#!", "#include", "#include-once", "#cloud-config-archive", "#cloud-config-jsonp", "#cloud-boothook", "#part-handler",
	"## template: jinja", "content-type:",
}

// maxCloudInit is the size of the largest YAML file for cloud-init. A Secret holds half of it.
const maxCloudInit = 2 * mebibyte

const cloudConfig, gzipMagic = "#cloud-config", "\x1f\x8b"

// misspeltConfig matches the first lines that are meant to be cloudConfig.
var misspeltConfig = regexp.MustCompile(`^\W*cloud\W?config$`)

// userDataHeader returns the first line of user-data as cloud-init reads it, and whether it has another format of
// cloud-init than cloudConfig.
func userDataHeader(data []byte) (line string, other bool) {
	first, _, _ := bytes.Cut(bytes.TrimSpace(data), []byte("\n"))
	line = strings.ToLower(strings.TrimSpace(string(first)))
	// The headers of a MIME message have no order (cloudinit/user_data.py, convert_string).
	mime := line != cloudConfig && bytes.Contains(bytes.ToLower(data[:min(len(data), 4096)]), []byte("mime-version:"))
	return line, mime || bytes.HasPrefix(data, []byte(gzipMagic)) ||
		slices.ContainsFunc(userDataPrefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

// validateCloudInit checks the format of a cloud-init file. cloud-init would ignore an invalid file, and the guest
// would boot without its user or network. User-data in any other format may be for another system, such as Ignition.
func validateCloudInit(name string, data []byte) error {
	line, other := userDataHeader(data)
	wrongLine := fmt.Errorf("the first line must be %q", cloudConfig)
	if name == "user-data" && (other || !strings.HasPrefix(line, cloudConfig)) {
		if misspeltConfig.MatchString(strings.ReplaceAll(line, "_", "-")) {
			return wrongLine
		}
		return nil
	}
	if err := yamlsize.Check(data, maxCloudInit); err != nil {
		return fmt.Errorf("it must be a YAML mapping within the limit of %d MiB, also with its aliases expanded%s",
			maxCloudInit/mebibyte, errorLine(err))
	}
	var m map[string]any
	if err := yaml.Unmarshal(data, &m); err != nil {
		return errors.New("it must be a YAML mapping of keys and values" + errorLine(err))
	}
	if name == "user-data" && line != cloudConfig && m == nil { // the settings are in the first line, which is a comment
		return wrongLine
	}
	return nil
}

const reasonOtherUserData = "UnknownUserData"

// reportUserData records an event if cloud-init would ignore the user-data. The VM starts in any case.
func reportUserData(dir diskfile.Dir, events machine.Events) {
	disk, err := os.Open(dir.Path(vmspec.SeedDisk))
	if err != nil {
		return
	}
	defer disk.Close()
	iso, err := iso9660.Read(isofile.New(disk, true), 0, 0, isoBlock)
	if err != nil {
		return
	}
	data, err := iso.ReadFile("user-data")
	if line, other := userDataHeader(data); err == nil && line != "" && !other && !strings.HasPrefix(line, cloudConfig) {
		events.Note(reasonOtherUserData, "The user-data has no format of cloud-init, and the guest gets it unchanged. "+
			"If it is for cloud-init, begin it with the line %s", cloudConfig)
	}
}

// errorLine returns the line number in a YAML error. It omits the rest of the error, which may contain secrets.
func errorLine(err error) string {
	if _, rest, ok := strings.Cut(err.Error(), "line "); ok {
		n, _, _ := strings.Cut(rest, ":")
		if len(n) < 8 && strings.Trim(n, "0123456789") == "" {
			return ": see line " + n
		}
	}
	return ""
}
