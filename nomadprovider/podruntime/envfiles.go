package podruntime

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/envfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// addFileValues replaces the markers in a container's inputs. allocation is the directory of the pod's allocation.
func addFileValues(in *inputs.Container, wanted []runtimespec.FileValue, pod *pod, allocation string) error {
	if len(wanted) == 0 {
		return nil
	}
	files := envFiles{pod: pod, allocation: allocation, read: map[string]envFile{}}
	var pairs []string
	unset := map[string]bool{}
	for _, v := range wanted {
		value, err := files.value(v)
		if err != nil {
			return fmt.Errorf("%s %s: %s in volume %s: %w", envfile.Failure, v.Name, v.Path, v.Volume.Name, err)
		}
		unset[v.Name+"="+v.Marker] = value == ""
		pairs = append(pairs, v.Marker, cmp.Or(value, "$("+v.Name+")")) // a reference to an unset variable stays
	}
	in.Env = slices.DeleteFunc(in.Env, func(v string) bool { return unset[v] })

	markers, out := strings.NewReplacer(pairs...), &expanded{}
	expand := func(text string) string {
		out.text.Reset()
		_, _ = markers.WriteString(out, text) // the limit is checked again below
		return out.text.String()
	}
	for _, list := range [][]string{in.Env, in.Words} {
		for i := range list {
			list[i] = expand(list[i])
		}
	}
	for target, path := range in.SubPaths {
		in.SubPaths[target] = expand(path)
	}
	return limits.VariableBytes.Check(out.total)
}

// expanded is a writer that stops at the limit for all variables.
type expanded struct {
	text  strings.Builder
	total int
}

func (e *expanded) Write(p []byte) (int, error) {
	e.total += len(p)
	if err := limits.VariableBytes.Check(e.total); err != nil {
		return 0, err
	}
	return e.text.Write(p)
}

// envFiles reads each file once.
type envFiles struct {
	pod        *pod
	allocation string
	read       map[string]envFile
	bytes      int
}

type envFile struct {
	values map[string]string
	// invalid matters only to the variables that come later in the file.
	invalid error
}

// value returns "" for an optional key that is missing or empty.
func (f *envFiles) value(v runtimespec.FileValue) (string, error) {
	name := v.Volume.Name + "/" + v.Path
	file, known := f.read[name]
	if !known {
		dir, err := f.open(v.Volume)
		if err != nil {
			return "", err
		}
		defer dir.Close()
		text, err := readBelow(safedir.Path(dir), v.Path)
		f.bytes += len(text)
		if err := cmp.Or(err, limits.VariableFiles.Check(f.bytes)); err != nil {
			return "", err
		}
		file.values, file.invalid = envfile.Parse(text)
		f.read[name] = file
	}
	switch value, found := file.values[v.Key]; {
	case !found && file.invalid != nil:
		return "", file.invalid
	case value == "" && !v.Optional:
		return "", fmt.Errorf("key %q not found", v.Key)
	default:
		return value, nil
	}
}

var errUnwritten = errors.New("no earlier container has mounted the volume")

// open opens the top directory of an emptyDir volume.
func (f *envFiles) open(v runtimespec.Volume) (*os.File, error) {
	if !validVolume.MatchString(v.Name) {
		return nil, errors.New("that is not the name of a volume")
	}
	if v.Kind != runtimespec.VolumeMemory || f.pod.proc == "" {
		dir, err := os.Open(filepath.Join(podfiles.EmptyDirs(f.allocation), v.Name))
		if errors.Is(err, os.ErrNotExist) {
			err = errUnwritten
		}
		return dir, err
	}
	root, err := os.Open(filepath.Join(f.pod.proc, "root"))
	if err != nil {
		return nil, err
	}
	defer root.Close()
	fd, err := openMemory(int(root.Fd()), filepath.Join(".", memoryDir, v.Name))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnwritten, err)
	}
	return os.NewFile(uintptr(fd), v.Name), nil
}
